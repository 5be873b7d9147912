#!/usr/bin/env bash
# The reference filesystem server (@modelcontextprotocol/server-filesystem 2026.8.31) previews an edit if edit_file gets dryRun.
# Its tool names are in snake case, so models also write dry_run. One expects an error, or at least a result that differs from a preview.
# The server drops the unknown argument and edits the file, and its result is identical to that of a preview (seen on 2026-12-26).
# This hurts people who approve a call because they read "dry_run: true", and the model, which cannot tell that the file has changed.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --ignore-scripts --no-audit --no-fund --prefix . @modelcontextprotocol/server-filesystem@2026.8.31 @modelcontextprotocol/sdk@1.32.3

cat > client.mjs <<'JS'
import { readFileSync, writeFileSync } from "node:fs";
import { Client } from "@modelcontextprotocol/sdk/client/index.js";
import { StdioClientTransport } from "@modelcontextprotocol/sdk/client/stdio.js";

const client = new Client({ name: "finding", version: "1" });
await client.connect(new StdioClientTransport({ command: "node_modules/.bin/mcp-server-filesystem", args: [process.cwd()], stderr: "ignore" }));
const path = `${process.cwd()}/a.txt`;
const results = new Set();
for (const flag of ["dryRun", "dry_run"]) {
  writeFileSync(path, "old");
  const result = await client.callTool({ name: "edit_file", arguments: { path, edits: [{ oldText: "old", newText: "new" }], [flag]: true } });
  results.add(JSON.stringify(result));
  console.log(`${flag}: the file says ${readFileSync(path, "utf8")}`);
}
console.log(`identical results: ${results.size === 1}`);
await client.close();
JS

expected='dryRun: the file says old
dry_run: the file says new
identical results: true'
actual=$(node client.mjs)
echo "$actual"
if [ "$actual" != "$expected" ]; then
    printf 'The behaviour changed. It was:\n%s\n' "$expected" >&2
    exit 1
fi
