#!/usr/bin/env bash
# Describes a view set's action with drf-spectacular 0.30.0 (Django 5.2.20, DRF 3.18.3).
# The action has two spellings: its url_path starts with (?:tags|labels).
# One would expect a path for at least one spelling, or a warning.
# Instead the group is removed, which leaves an empty segment, and validation passes.
# Seen on 2026-12-26: /issues/{id}//{name}/, which gets 404, with --validate and --fail-on-warn.
# This affects APIs that keep an old name for a resource, and clients generated for them.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check drf-spectacular==0.30.0 django==5.2.20 djangorestframework==3.18.3

cat >main.py <<'PYTHON'
import json

import django
from django.conf import settings

settings.configure(
    ROOT_URLCONF=__name__,
    SECRET_KEY="for this test only",
    ALLOWED_HOSTS=["testserver"],
    INSTALLED_APPS=["django.contrib.contenttypes", "django.contrib.auth", "drf_spectacular"],
    REST_FRAMEWORK={"DEFAULT_SCHEMA_CLASS": "drf_spectacular.openapi.AutoSchema"},
)
django.setup()

from django.core.management import call_command
from django.test import Client
from rest_framework import decorators, response, routers, serializers, viewsets


class Issues(viewsets.GenericViewSet):
    serializer_class = serializers.Serializer
    lookup_value_regex = r"\d+"

    @decorators.action(["delete"], detail=True, url_path=r"(?:tags|labels)/(?P<name>\w+)")
    def remove_label(self, request, pk, name):
        return response.Response(status=204)


router = routers.SimpleRouter()
router.register("issues", Issues, "issue")
urlpatterns = router.urls

call_command("spectacular", "--validate", "--fail-on-warn", format="openapi-json", file="api.json")
with open("api.json") as file:
    print("described:", *json.load(file)["paths"])
for url in ("/issues/7/tags/bug/", "/issues/7/labels/bug/", "/issues/7//bug/"):
    print("DELETE", url, Client().delete(url).status_code)
PYTHON

got=$(venv/bin/python main.py)
want='described: /issues/{id}//{name}/
DELETE /issues/7/tags/bug/ 204
DELETE /issues/7/labels/bug/ 204
DELETE /issues/7//bug/ 404'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
