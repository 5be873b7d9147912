"""A Django application whose pages also stand below a language. Its view handles all methods, as views do unless they say otherwise.
It answers which workspace it has deleted.

usage: python translated.py PORT
"""

import sys
from wsgiref.simple_server import make_server

from django.conf import settings
from django.conf.urls.i18n import i18n_patterns
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path

settings.configure(
    ALLOWED_HOSTS=["*"],
    ROOT_URLCONF=__name__,
    MIDDLEWARE=["django.middleware.locale.LocaleMiddleware", "django.middleware.common.CommonMiddleware"],
)


def workspace(request, name):
    is_read = request.method in ("GET", "HEAD")
    return HttpResponse("nothing" if is_read else f"deleted {name}")


def form(request):
    return HttpResponse(f"fields: {' '.join(request.POST)}.")


pages = [path("workspaces/<name>", workspace), path("form", form)]
urlpatterns = pages + i18n_patterns(*pages)
make_server("127.0.0.1", int(sys.argv[1]), get_wsgi_application()).serve_forever()
