#!/usr/bin/env bash
# The reference memory server (@modelcontextprotocol/server-memory 2026.8.31) gets three calls of create_entities at once.
# JSON-RPC allows concurrent requests and each call reports success, so one expects three entities in the graph.
# Only one is there (seen on 2026-12-26): each call loads the whole file, adds its entity and replaces the file.
# The same calls one after another keep all three.
# This hurts models that call tools in parallel, and any gate that releases several approved calls together.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --ignore-scripts --no-audit --no-fund --prefix . @modelcontextprotocol/server-memory@2026.8.31 @modelcontextprotocol/sdk@1.32.3

cat > client.mjs <<'JS'
import { Client } from "@modelcontextprotocol/sdk/client/index.js";
import { StdioClientTransport } from "@modelcontextprotocol/sdk/client/stdio.js";

for (const mode of ["sequential", "concurrent"]) {
  const client = new Client({ name: "finding", version: "1" });
  const env = { MEMORY_FILE_PATH: `${process.cwd()}/${mode}.jsonl` };
  await client.connect(new StdioClientTransport({ command: "node_modules/.bin/mcp-server-memory", env, stderr: "ignore" }));
  const calls = [];
  for (const name of ["a", "b", "c"]) {
    calls.push(client.callTool({ name: "create_entities", arguments: { entities: [{ name, entityType: "note", observations: [] }] } }));
    if (mode === "sequential") await calls.at(-1);
  }
  const succeeded = (await Promise.all(calls)).filter((result) => !result.isError).length;
  const { entities } = (await client.callTool({ name: "read_graph", arguments: {} })).structuredContent;
  console.log(`${mode}: ${succeeded} succeeded, ${entities.length < succeeded ? "some are lost" : "all are stored"}`);
  await client.close();
}
JS

expected='sequential: 3 succeeded, all are stored
concurrent: 3 succeeded, some are lost'
actual=$(node client.mjs)
echo "$actual"
if [ "$actual" != "$expected" ]; then
    printf 'The behaviour changed. It was:\n%s\n' "$expected" >&2
    exit 1
fi
