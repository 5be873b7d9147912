#!/usr/bin/env bash
# Generates an OpenAPI description with @fastify/swagger 9.9.5, whose server URL is /api.
# The plugin strips that base path from each route, so /api/users/:id becomes /users/{id}.
# One would expect it to strip only complete segments, and to leave /api-keys/:id alone.
# Instead it strips the characters, and emits a path without the slash that OpenAPI requires.
# Seen on 2026-12-26: "-keys/{id}".
# This affects apps with a route whose first segment starts with the base path, such as /v1beta.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm init --yes >/dev/null
npm install --silent --no-audit --no-fund --ignore-scripts fastify@5.12.10 @fastify/swagger@9.9.5

cat >main.mjs <<'JS'
import swagger from "@fastify/swagger";
import Fastify from "fastify";

const app = Fastify();
await app.register(swagger, { openapi: { servers: [{ url: "/api" }] } });
for (const route of ["/api/users/:id", "/sessions/:id", "/api-keys/:id"]) {
  app.delete(route, async () => "deleted");
}
await app.ready();
console.log(Object.keys(app.swagger().paths).join("\n"));
JS

got=$(node main.mjs)
want='/users/{id}
/sessions/{id}
-keys/{id}'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
