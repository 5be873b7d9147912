#!/usr/bin/env bash
# The crate jsonc-parser@0.34.2 has the option `allow_comments`. With `false`, one expects every parser to reject a comment.
# `parse_to_value` does, but `CstRootNode::parse` accepts it (seen on 2026-12-26).
# A tool that edits strict JSON settings through the syntax tree therefore takes a file for valid that its program cannot read.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cargo init -q --vcs none --name finding
cargo add -q jsonc-parser@=0.34.2 --features cst

cat > src/main.rs <<'RUST'
use jsonc_parser::{ParseOptions, cst::CstRootNode, parse_to_value};

fn main() {
    let options = ParseOptions { allow_comments: false, ..Default::default() };
    let text = "{ /* mine */ \"theme\": \"dark\" }";
    println!("parse_to_value accepts it: {}", parse_to_value(text, &options).is_ok());
    println!("CstRootNode::parse accepts it: {}", CstRootNode::parse(text, &options).is_ok());
}
RUST

expected='parse_to_value accepts it: false
CstRootNode::parse accepts it: true'
actual=$(CARGO_TARGET_DIR=target cargo run -q)
echo "$actual"
if [ "$actual" != "$expected" ]; then
    printf 'The behaviour changed. It was:\n%s\n' "$expected" >&2
    exit 1
fi
