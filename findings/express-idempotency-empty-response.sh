#!/usr/bin/env bash
# Repeats a request with the same Idempotency-Key behind express-idempotency 1.0.6. One route answers
# with `res.sendStatus(204)`, the other with `res.status(204).end()`.
# One would expect both to be replayed, because the client gets the same 204 from each.
# Instead the second is never recorded: the repeat gets 409 "A previous request is still in progress".
# The middleware watches only `res.send`.
# Seen on 2026-12-26.
# This hurts a client that lost the first response: it never learns that its request succeeded.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund --prefix . express@5.3.0 express-idempotency@1.0.6

cat >repeat.mjs <<'JS'
import { once } from "node:events";
import express from "express";
import { getSharedIdempotencyService, idempotency } from "express-idempotency";

const app = express().use(idempotency());
app.use((req, res, next) => getSharedIdempotencyService().isHit(req) || next());
app.post("/sendStatus", (req, res) => res.sendStatus(204));
app.post("/end", (req, res) => res.status(204).end());
app.use((error, req, res, next) => res.send(error.message));
const server = app.listen(0, "127.0.0.1");
await once(server, "listening");

for (const route of ["sendStatus", "end"]) {
  const url = `http://127.0.0.1:${server.address().port}/${route}`;
  const post = () => fetch(url, { method: "POST", headers: { "Idempotency-Key": route } });
  const [first, repeat] = [await post(), await post()];
  console.log(`${route}: ${first.status}, then ${repeat.status} ${await repeat.text()}`.trim());
}
server.close();
JS

got=$(node repeat.mjs)
want='sendStatus: 204, then 204
end: 204, then 409 A previous request is still in progress for this key.'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
