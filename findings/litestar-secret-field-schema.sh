#!/usr/bin/env bash
# Describes a Pydantic model with a SecretStr field in Litestar 2.25.0 (pydantic 2.14.4).
# One would expect Pydantic's own schema for the field: `format: password` and `writeOnly`,
# under the name that the handler accepts, here its validation_alias.
# Instead Litestar describes a plain string, under the attribute's name, which it then rejects.
# Seen on 2026-12-26: the description names api_key, which gets 400, while apiKey gets 201.
# This affects generated clients, and tools that find the fields to mask in a description.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check litestar==2.25.0 pydantic==2.14.4 httpx==0.28.1

cat >main.py <<'PYTHON'
from litestar import Litestar, post
from litestar.testing import TestClient
from pydantic import BaseModel, Field, SecretStr


class Credential(BaseModel):
    api_key: SecretStr = Field(validation_alias="apiKey")


@post("/credentials")
async def create(data: Credential) -> None:
    pass


def show(source, schema):
    for name, field in schema["properties"].items():
        print(f"{source}: {name}, format={field.get('format')}, writeOnly={field.get('writeOnly')}")


app = Litestar([create], logging_config=None)
show("Pydantic", Credential.model_json_schema())
show("Litestar", app.openapi_schema.to_schema()["components"]["schemas"]["Credential"])
with TestClient(app) as client:
    for name in ("api_key", "apiKey"):
        print("POST with", name, client.post("/credentials", json={name: "example"}).status_code)
PYTHON

got=$(venv/bin/python main.py)
want='Pydantic: apiKey, format=password, writeOnly=True
Litestar: api_key, format=None, writeOnly=None
POST with api_key 400
POST with apiKey 201'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
