#!/usr/bin/env bash
# Retries a payment with the same Idempotency-Key after its endpoint raised an exception, behind two
# ASGI middlewares: asgi-idempotency-header 0.2.0 and fastapi-idempotency-key 0.1.1.
# One would expect both to run the retry, or at least to release the key when `expiry` has passed.
# Instead asgi-idempotency-header answers 409 "Request already pending", although nothing is running,
# and its memory backend still does so after the expiry.
# Seen on 2026-12-26.
# This hurts clients that retry a 500 with the same key, as they should: they never get through.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check asgi-idempotency-header==0.2.0 \
    fastapi-idempotency-key==0.1.1 fastapi==0.168.3 httpx2==2.18.1 redis==8.2.1

cat >retry.py <<'PYTHON'
import time

from fastapi import FastAPI
from fastapi.testclient import TestClient
from fastapi_idempotency_key import IdempotencyMiddleware
from idempotency_header_middleware import IdempotencyHeaderMiddleware
from idempotency_header_middleware.backends import MemoryBackend

for name, middleware, options in (
    ("asgi-idempotency-header", IdempotencyHeaderMiddleware, {"backend": MemoryBackend(expiry=1)}),
    ("fastapi-idempotency-key", IdempotencyMiddleware, {}),
):
    app, outages = FastAPI(), [ConnectionError("the bank is down")]
    app.add_middleware(middleware, **options)

    @app.post("/payments")
    def pay():
        if outages:
            raise outages.pop()
        return "paid"

    with TestClient(app, raise_server_exceptions=False, headers={"Idempotency-Key": "k1"}) as client:
        first, retry = (client.post("/payments").status_code for _ in range(2))
        time.sleep(2)
        print(f"{name}: {first}, then {retry}, and {client.post('/payments').status_code} after 2 s")
PYTHON

got=$(venv/bin/python retry.py)
want='asgi-idempotency-header: 500, then 409, and 409 after 2 s
fastapi-idempotency-key: 500, then 200, and 200 after 2 s'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
