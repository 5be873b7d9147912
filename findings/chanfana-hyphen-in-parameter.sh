#!/usr/bin/env bash
# Generates an OpenAPI description with chanfana 3.4.0 for the Hono 4.13.28 route /users/:user-id.
# Hono reads user-id as the parameter's name, so one would expect the path /users/{user-id}.
# Instead chanfana ends the name at the hyphen, and describes the rest as literal text.
# A client that follows the description still reaches the handler, but with a different id.
# Seen on 2026-12-26: the path /users/{user}-id. For user 7, the handler reads "7-id".
# This affects anyone who generates a client or gateway rules from the description.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm init --yes >/dev/null
npm install --silent --no-audit --no-fund --ignore-scripts chanfana@3.4.0 hono@4.13.28 zod@4.6.7

cat >main.mjs <<'JS'
import { fromHono, OpenAPIRoute } from "chanfana";
import { Hono } from "hono";

class DeleteUser extends OpenAPIRoute {
  handle(c) {
    return c.req.param();
  }
}

const app = new Hono();
fromHono(app).delete("/users/:user-id", DeleteUser);
const [path] = Object.keys((await (await app.request("/openapi.json")).json()).paths);
console.log("described:", path);
for (const url of ["/users/7", path.replace(/\{.*\}/, "7")]) {
  console.log("DELETE", url, await (await app.request(url, { method: "DELETE" })).text());
}
JS

got=$(node main.mjs)
want='described: /users/{user}-id
DELETE /users/7 {"user-id":"7"}
DELETE /users/7-id {"user-id":"7-id"}'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
