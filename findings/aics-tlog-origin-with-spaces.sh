#!/usr/bin/env bash
# Signs C2SP checkpoints with proofbundle 6.3.1 and reads them with aics-tlog 0.2.1.
# One origin contains spaces, as the origin of Go's checksum database does.
# One would expect both checkpoints to parse: the tlog-checkpoint specification advises logs
# against spaces, but forbids clients to rely on that advice.
# Instead aics-tlog applies the stricter rules for key names to the origin.
# Seen on 2027-01-01: the signature is valid, but parsing raises "origin contains Unicode spaces".
# This hurts monitors and witnesses of existing logs with such an origin.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
# aics-tlog needs Python 3.12 or later.
micromamba create --quiet --yes --prefix "$dir/env" --override-channels --channel conda-forge python=3.12 pip >/dev/null
env/bin/pip install --quiet --no-compile --disable-pip-version-check aics-tlog==0.2.1 proofbundle==6.3.1 cryptography==51.0.1

cat >read.py <<'PYTHON'
from hashlib import sha256

from aics_tlog.checkpoint import checkpoint_from_note
from aics_tlog.note import parse_note, parse_vkey, verify_note
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from proofbundle.checkpoint import sign_checkpoint, vkey

key = Ed25519PrivateKey.generate()
verifier = parse_vkey(vkey("example.com/log", key.public_key().public_bytes_raw()))
for origin in ["example.com/log", "example audit log"]:
    signed = sign_checkpoint(origin, 1, sha256(b"\0entry").digest(), key, "example.com/log")
    try:
        result = f"size {checkpoint_from_note(signed)[0].size}"
    except ValueError as error:
        result = error
    print(f"{origin}: valid signature {verify_note(parse_note(signed), [verifier])}, {result}")
PYTHON

got=$(env/bin/python read.py)
want='example.com/log: valid signature True, size 1
example audit log: valid signature True, origin contains Unicode spaces'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
