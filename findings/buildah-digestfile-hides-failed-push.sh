#!/usr/bin/env bash
# Pushes a manifest list with buildah 1.43.0 to a registry that is down. One expects the command to fail, with or without --digestfile.
# Instead it exits with 0 if that option is given, prints no error, and writes an empty file.
# Seen on 2026-12-27, and also with Debian 12's buildah 1.28.2: the status is 125 without the option, and 0 with it.
# A release job that asks for the digest, to sign it, reports images as published that no registry has. Run this as root.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
micromamba create -q -y --prefix "$dir/env" --override-channels --channel conda-forge buildah==1.43.0
buildah() { env/bin/buildah --storage-driver vfs --root "$dir/storage" --runroot "$dir/run" "$@"; }
echo '{"default": [{"type": "insecureAcceptAnything"}]}' >policy.json

buildah commit --quiet --signature-policy policy.json --manifest list "$(buildah from --signature-policy policy.json scratch)" >/dev/null
push() { # OPTION...
  local status=0
  buildah manifest push --quiet --signature-policy policy.json --all "$@" list docker://127.0.0.1:1/app:1 2>errors || status=$?
  echo "status $status, $(grep -c '^Error' errors) errors"
}

without=$(push) with=$(push --digestfile digest)
echo "without --digestfile: $without"
echo "with --digestfile: $with, and a file of $(wc -c <digest) bytes"
[ "$without" = "status 125, 1 errors" ] && [ "$with" = "status 0, 0 errors" ] && [ ! -s digest ]
