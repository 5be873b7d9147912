"""A Flask application that also answers below /api, as behind many proxies. It answers which workspace it has deleted.

usage: python prefix.py PORT
"""

import sys

from flask import Flask, request

app = Flask(__name__)


class Prefix:
    """Drops the first part of a path."""

    def __init__(self, inner):
        self.inner = inner

    def __call__(self, environ, start_response):
        path = environ["PATH_INFO"]
        if path.startswith("/api/"):
            environ = {**environ, "SCRIPT_NAME": "/api", "PATH_INFO": path.removeprefix("/api")}
        return self.inner(environ, start_response)


@app.delete("/workspaces/<workspace>")
def delete(workspace):
    return f"deleted {request.values.get('workspace_id', workspace)}"


@app.route("/form", methods=["GET", "POST", "PUT", "PATCH", "DELETE"])
def form():
    return f"fields: {' '.join(request.form)}."


@app.errorhandler(404)
@app.errorhandler(405)
def nothing(_):
    return "nothing"


app.wsgi_app = Prefix(app.wsgi_app)
app.run("127.0.0.1", int(sys.argv[1]))
