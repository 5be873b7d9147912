#!/usr/bin/env bash
# Creates the SBOM of a binary with cargo-cyclonedx 0.5.10. Only the binary's tests enable a library's optional dependency, `mock`.
# The tool leaves out dev-dependencies, and resolver 3 keeps their features out of a normal build.
# So one would expect only the library, as `cargo tree --edges normal` lists it.
# Instead the SBOM also lists `mock` as required, because `cargo metadata` merges the features of all dependency kinds.
# Seen on 2026-12-26 with Cargo 1.95.0: library (required), mock (required).
# This hurts users of licence and vulnerability scanners, which report crates that the binary does not contain.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
CARGO_PROFILE_DEV_DEBUG=0 cargo install --quiet --debug --locked --root . cargo-cyclonedx@0.5.10

cargo new --quiet --vcs none --lib mock
cargo new --quiet --vcs none --lib library
echo 'mock = { path = "../mock", optional = true }' >>library/Cargo.toml
cargo new --quiet --vcs none --edition 2024 app
cd app
cat >>Cargo.toml <<'TOML'
library = { path = "../library" }

[dev-dependencies]
library = { path = "../library", features = ["mock"] }
TOML

../bin/cargo-cyclonedx cyclonedx --quiet --format json --describe binaries
cat >components.py <<'PYTHON'
import json

components = json.load(open("app_bin.cdx.json"))["components"]
print(", ".join(f"{c['name']} ({c['scope']})" for c in components))
PYTHON

got="cargo tree: $(cargo tree --quiet --edges normal --prefix none | awk 'NR > 1 { print $1 }')
SBOM: $(python3 components.py)"
want='cargo tree: library
SBOM: library (required), mock (required)'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
