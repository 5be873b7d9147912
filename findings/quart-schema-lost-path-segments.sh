#!/usr/bin/env bash
# Generates an OpenAPI description with quart-schema 0.25.0 for two DELETE routes:
# /orgs/<org>/keys/<int:id> and /orgs/<org>/users/<int:id>.
# One would expect two paths, each with both parameters.
# Instead everything from an untyped parameter to the next typed one becomes one parameter.
# Both routes get the same path, which the app doesn't serve, and one operation is lost.
# Seen on 2026-12-26: the only path is /orgs/{id}. With <string:org>, both paths are correct.
# This affects anyone who generates a client or gateway rules from the description.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check quart-schema==0.25.0 quart==0.22.0 pydantic==2.14.4

cat >main.py <<'PYTHON'
import asyncio

from quart import Quart
from quart_schema import QuartSchema


async def describe(org_parameter):
    app = Quart(__name__)
    QuartSchema(app)

    @app.delete(f"/orgs/{org_parameter}/keys/<int:id>")
    async def delete_key(org, id):
        return "", 204

    @app.delete(f"/orgs/{org_parameter}/users/<int:id>")
    async def delete_user(org, id):
        return "", 204

    client = app.test_client()
    description = await (await client.get("/openapi.json")).get_json()
    print(f"with {org_parameter}:", *sorted(description["paths"]))
    for url in ("/orgs/acme/keys/7", "/orgs/7"):
        print("  DELETE", url, (await client.delete(url)).status_code)


asyncio.run(describe("<string:org>"))
asyncio.run(describe("<org>"))
PYTHON

got=$(venv/bin/python main.py)
want='with <string:org>: /orgs/{org}/keys/{id} /orgs/{org}/users/{id}
  DELETE /orgs/acme/keys/7 204
  DELETE /orgs/7 404
with <org>: /orgs/{id}
  DELETE /orgs/acme/keys/7 204
  DELETE /orgs/7 404'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
