"""A WebDAV server for a folder.

usage: python webdav.py PORT FOLDER
"""

import sys
from wsgiref.simple_server import make_server

from wsgidav.wsgidav_app import WsgiDAVApp

port, folder = sys.argv[1:]
application = WsgiDAVApp({"provider_mapping": {"/": folder}, "simple_dc": {"user_mapping": {"*": True}}})
make_server("127.0.0.1", int(port), application).serve_forever()
