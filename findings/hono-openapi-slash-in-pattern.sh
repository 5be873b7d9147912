#!/usr/bin/env bash
# Generates an OpenAPI description with hono-openapi 1.6.0 (Hono 4.13.28).
# A parameter's regular expression is normally removed: :name{[a-z]+} becomes {name}.
# One would expect the same for :name{[^/]+}, which Hono routes correctly.
# Instead the path is split at the slash inside the expression, and the pieces stay in it.
# Seen on 2026-12-26: the path /keys/{name{[^}/]+}/versions, with a parameter named "name{[^".
# This affects anyone who generates a client or gateway rules from the description.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm init --yes >/dev/null
npm install --silent --no-audit --no-fund --ignore-scripts --legacy-peer-deps hono@4.13.28 hono-openapi@1.6.0 \
    @hono/standard-validator@0.4.1 @standard-community/standard-json@0.4.1 \
    @standard-community/standard-openapi@0.2.12 quansync@1.0.0

cat >main.mjs <<'JS'
import { Hono } from "hono";
import { describeRoute, generateSpecs } from "hono-openapi";

for (const pattern of ["[a-z]+", "[^/]+"]) {
  const app = new Hono();
  app.delete(`/keys/:name{${pattern}}/versions`, describeRoute({ summary: "Delete" }), (c) =>
    c.text(c.req.param("name")),
  );
  const response = await app.request("/keys/main/versions", { method: "DELETE" });
  const [[path, item]] = Object.entries((await generateSpecs(app)).paths);
  console.log(`${pattern}: handler reads ${await response.text()}`);
  console.log(`  path ${path}, parameter ${item.delete.parameters[0].name}`);
}
JS

got=$(node main.mjs)
want='[a-z]+: handler reads main
  path /keys/{name}/versions, parameter name
[^/]+: handler reads main
  path /keys/{name{[^}/]+}/versions, parameter name{[^'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
