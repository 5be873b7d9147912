#!/usr/bin/env bash
# Asks cargo-cyclonedx 0.5.10 for the SBOM of a Windows build with --target, while CARGO_BUILD_TARGET names Linux.
# In Cargo, the option overrides the variable, so one would expect the Windows dependency, as `cargo tree` lists it.
# Instead the variable overrides the option, without a warning.
# Seen on 2026-12-26 with Cargo 1.95.0: the SBOM lists linux-only, and not windows-only.
# This hurts release jobs that set a default target and create an SBOM for each platform: all of them describe the same one.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
CARGO_PROFILE_DEV_DEBUG=0 cargo install --quiet --debug --locked --root . cargo-cyclonedx@0.5.10

cargo new --quiet --vcs none --lib linux-only
cargo new --quiet --vcs none --lib windows-only
cargo new --quiet --vcs none app
cd app
cat >>Cargo.toml <<'TOML'
[target.'cfg(unix)'.dependencies]
linux-only = { path = "../linux-only" }

[target.'cfg(windows)'.dependencies]
windows-only = { path = "../windows-only" }
TOML

export CARGO_BUILD_TARGET=x86_64-unknown-linux-gnu
../bin/cargo-cyclonedx cyclonedx --quiet --format json --target x86_64-pc-windows-msvc
got="cargo tree: $(cargo tree --quiet --target x86_64-pc-windows-msvc --prefix none | awk 'NR > 1 { print $1 }')
SBOM: $(python3 -c 'import json; print(*(c["name"] for c in json.load(open("app.cdx.json"))["components"]))')"
want='cargo tree: windows-only
SBOM: linux-only'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
