#!/usr/bin/env bash
# The crate jsonc-parser@0.34.2 edits JSON and keeps its formatting. Here an object in an array is replaced with an equal one.
# One expects the same text, as after `insert` and `remove`. But `replace_with` indents the object's field and its
# closing brace one level too little (seen on 2026-12-26). An installer that updates its entry leaves a misaligned settings file.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cargo init -q --vcs none --name finding
cargo add -q jsonc-parser@=0.34.2 --features cst

cat > src/main.rs <<'RUST'
use jsonc_parser::{ParseOptions, cst::CstRootNode, json};

fn main() {
    let text = "{\n  \"hooks\": [\n    {\n      \"timeout\": 30\n    }\n  ]\n}";
    let root = CstRootNode::parse(text, &ParseOptions::default()).unwrap();
    let hooks = root.object_value().unwrap().array_value("hooks").unwrap();
    hooks.insert(1, json!({ "timeout": 30 }));
    hooks.elements().remove(0).remove();
    println!("unchanged after insert and remove: {}", root.to_string() == text);
    hooks.elements()[0].as_object().unwrap().replace_with(json!({ "timeout": 30 }));
    println!("{root}");
}
RUST

expected='unchanged after insert and remove: true
{
  "hooks": [
    {
    "timeout": 30
  }
  ]
}'
actual=$(CARGO_TARGET_DIR=target cargo run -q)
echo "$actual"
if [ "$actual" != "$expected" ]; then
    printf 'The behaviour changed. It was:\n%s\n' "$expected" >&2
    exit 1
fi
