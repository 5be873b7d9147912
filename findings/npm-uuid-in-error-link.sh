#!/usr/bin/env bash
# Runs `npm view` with npm 11.19.1 against a local registry that answers 403 with a link in its error message.
# npm prints the registry's message, so one would expect a link that the user can open.
# Instead, a UUID in the link becomes ***, also with --json, although npm has no credential configured.
# Seen on 2026-12-27.
# This hurts registries and gateways whose errors name a ticket, a report or a request by its UUID.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund --prefix . npm@11.19.1

cat >view.mjs <<'JS'
import { execFile } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";

const uuid = "123e4567-e89b-42d3-a456-426614174000";
const server = createServer((request, response) => {
  response.writeHead(403, { "content-type": "application/json" });
  response.end(JSON.stringify({ error: `See https://example.com/tickets/${uuid}` }));
}).listen(0, "127.0.0.1");
await once(server, "listening");

const registry = `--registry=http://127.0.0.1:${server.address().port}`;
const options = [registry, "--cache=cache", "--userconfig=none", "--no-update-notifier"];
for (const args of [["widget"], ["widget", "--json"]]) {
  const output = await new Promise((resolve) =>
    execFile("node_modules/.bin/npm", ["view", ...args, ...options], (_, stdout, stderr) => resolve(stdout || stderr)),
  );
  console.log(`${args.join(" ")}: ${output.match(/See [^\s"]+/)}`);
}
server.close();
JS

got=$(node view.mjs)
want='widget: See https://example.com/tickets/***
widget --json: See https://example.com/tickets/***'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
