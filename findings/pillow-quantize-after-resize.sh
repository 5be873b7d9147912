#!/usr/bin/env bash
# Pillow 9.4.0 can reduce an image to a palette with libimagequant 2.17.0. One expects a resized RGB image to keep its content, as it
# does at its original size or in RGBA. Instead every pixel becomes the same green, (71, 112, 76), without an error (seen on 2026-12-26).
# A script that scales screenshots down and then compresses them writes blank pictures.
# This needs Debian 12, because the builds on PyPI and conda-forge have no libimagequant.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
apt-get -qq download python3-pil=9.4.0-1.1+deb12u1 libimagequant0=2.17.0-1 \
    libjpeg62-turbo libopenjp2-7 libtiff6 libwebp7 liblerc4 libjbig0 libdeflate0 libxcb1 libxau6 libxdmcp6 libbsd0 libgomp1 2>/dev/null
for package in *.deb; do dpkg-deb -x "$package" .; done

LD_LIBRARY_PATH=$(echo "$dir"/usr/lib/*-linux-gnu) PYTHONPATH=usr/lib/python3/dist-packages /usr/bin/python3 - <<'PY'
from PIL import Image

def colours(name, image):
    found = [colour for _, colour in image.quantize(64, Image.Quantize.LIBIMAGEQUANT).convert("RGBA").getcolors()]
    print(f"{name}: {len(found)} colours, such as {found[0][:3]}")
    return found

gradient = Image.linear_gradient("L")
assert len(colours("RGB", gradient.convert("RGB"))) == 64
assert len(colours("RGBA, resized", gradient.convert("RGBA").resize((128, 128)))) == 64
assert [colour[:3] for colour in colours("RGB, resized", gradient.convert("RGB").resize((128, 128)))] == [(71, 112, 76)]
PY
