#!/usr/bin/env bash
# Registers a blueprint with flask-openapi3 4.3.2, and overrides its url_prefix in register_api().
# One would expect the description to use the new prefix, as the router does.
# It does if the prefixes are literal. But if the old prefix has a parameter, the description
# keeps it after the new one. If the new prefix has one, it stays in Flask's syntax.
# Seen on 2026-12-26: /v2/orgs/{org}/keys for an app that serves /v2/keys, and /teams/<team>/keys.
# This affects apps that mount a blueprint per tenant, and clients generated from their description.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check flask-openapi3==4.3.2 flask==3.1.3

cat >main.py <<'PYTHON'
from flask_openapi3 import APIBlueprint, OpenAPI

for old, new in (("/v1", "/v2"), ("/orgs/<org>", "/v2"), ("/v1", "/teams/<team>")):
    app = OpenAPI(__name__)
    blueprint = APIBlueprint("keys", __name__, url_prefix=old)

    @blueprint.delete("/keys")
    def delete_keys():
        return "", 204

    app.register_api(blueprint, url_prefix=new)
    (served,) = app.url_map.iter_rules("keys.delete_keys")
    (described,) = app.api_doc["paths"]
    print(f"{old} -> {new}: serves {served.rule}, describes {described}")
PYTHON

got=$(venv/bin/python main.py)
want='/v1 -> /v2: serves /v2/keys, describes /v2/keys
/orgs/<org> -> /v2: serves /v2/keys, describes /v2/orgs/{org}/keys
/v1 -> /teams/<team>: serves /teams/<team>/keys, describes /teams/<team>/keys'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
