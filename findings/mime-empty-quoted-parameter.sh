#!/usr/bin/env bash
# Parses media types with the crate mime 0.3.17.
# RFC 9110, section 5.6.4, allows an empty quoted string, so one would expect an empty parameter to parse.
# Instead the crate reports a missing quote.
# Seen on 2026-12-27: it accepts `text/plain; name="a"`, but not `text/plain; name=""`.
# This hurts form parsers that use it for parameters, because browsers send filename="" for an empty file input.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"

cargo init --quiet --vcs none --name probe
echo 'mime = "=0.3.17"' >>Cargo.toml
cat >src/main.rs <<'RUST'
fn main() {
    for text in std::env::args().skip(1) {
        match text.parse::<mime::Mime>() {
            Ok(_) => print!("accepted; "),
            Err(error) => print!("{error}"),
        }
    }
}
RUST
seen=$(cargo run --quiet -- 'text/plain; name="a"' 'text/plain; name=""')
echo "mime: $seen"
[[ "$seen" = "accepted; "*quote*missing* ]]
