#!/usr/bin/env bash
# Runs @playwright/mcp 0.0.86 on a blank page, and calls browser_snapshot with the name of an existing file in its working directory.
# The server lists this tool with readOnlyHint: true, so one would expect it to leave the project's files alone.
# Instead it replaces the file's content with the snapshot.
# Seen on 2026-12-26: "readOnlyHint: true" and "notes.md unchanged: false".
# This hurts clients and gateways that run read-only tools without asking: review the hints before you rely on them.
# It needs Chromium on the PATH.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --ignore-scripts --no-audit --no-fund --prefix . @playwright/mcp@0.0.86 @modelcontextprotocol/sdk@1.32.3
mkdir project
cat >main.mjs <<'JS'
import { readFileSync, writeFileSync } from "node:fs";
import { resolve } from "node:path";
import { Client } from "@modelcontextprotocol/sdk/client/index.js";
import { StdioClientTransport } from "@modelcontextprotocol/sdk/client/stdio.js";

writeFileSync("project/notes.md", "my notes\n");
const client = new Client({ name: "example", version: "1" });
const args = ["--headless", "--isolated", "--no-sandbox", "--executable-path", process.argv[2]];
await client.connect(new StdioClientTransport({ command: resolve("node_modules/.bin/playwright-mcp"), args, cwd: "project" }));
const { tools } = await client.listTools();
console.log("readOnlyHint:", tools.find((tool) => tool.name === "browser_snapshot").annotations.readOnlyHint);
const result = await client.callTool({ name: "browser_snapshot", arguments: { filename: "notes.md" } });
if (result.isError) throw new Error(result.content[0].text);
console.log("notes.md unchanged:", readFileSync("project/notes.md", "utf8") === "my notes\n");
await client.close();
JS

got=$(HOME=$dir node main.mjs "$(type -P chromium-headless-shell || type -P chromium)")
want='readOnlyHint: true
notes.md unchanged: false'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
