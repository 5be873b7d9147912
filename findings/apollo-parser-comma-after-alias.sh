#!/usr/bin/env bash
# Parses GraphQL documents with the crate apollo-parser 0.8.8, and with graphql-js 16.11.0 to compare.
# The specification ignores a comma between any two tokens, so one would expect both to accept all of them.
# Instead apollo-parser reports a syntax error for a comma between an alias and its colon, or after "...".
# Seen on 2026-12-26: it accepts "{ a, b }", but not "{ x, : a }" or "{ ..., F } fragment F on T { a }".
# This hurts gateways that parse with it: they refuse a document that the server behind them would run.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
documents=('{ a, b }' '{ x, : a }' '{ ..., F } fragment F on T { a }')

npm install --silent --no-save --prefix . graphql@16.11.0
node -e 'for (const text of process.argv.slice(1)) require("graphql").parse(text)' "${documents[@]}"

cargo init --quiet --vcs none --name probe
cargo add --quiet apollo-parser@=0.8.8
cat >src/main.rs <<'RUST'
fn main() {
    for text in std::env::args().skip(1) {
        let errors = apollo_parser::Parser::new(&text).parse().errors().len();
        print!("{} ", if errors == 0 { "accepted" } else { "rejected" });
    }
}
RUST
seen=$(cargo run --quiet -- "${documents[@]}")
echo "apollo-parser: $seen"
[ "$seen" = "accepted rejected rejected " ]
