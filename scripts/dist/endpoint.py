"""An endpoint that deletes folders, gated by the installed package. See scripts/dist/test.

usage: endpoint.py PORT FOLDER AUTHORITY TOKEN_FILE
"""

import http.server
import os
import sys

from approval_client import NOBODY, ApprovalError, Gate, Operation, Pending

port, folder, authority, token_file = sys.argv[1:]
gate = Gate(authority, token_file)


class Endpoint(http.server.BaseHTTPRequestHandler):
    def do_DELETE(self):
        operation = Operation(
            workspace_id=self.path[1:], action="delete_workspace", on_behalf_of=NOBODY, reason="a test"
        )
        try:
            with gate.require(operation):
                os.rmdir(folder + self.path)
            self.answer(200, "deleted")
        except Pending as pending:
            self.answer(202, pending.approval.id)
        except ApprovalError as error:
            self.answer(503, str(error))

    def answer(self, status, text):
        self.send_response(status)
        self.end_headers()
        self.wfile.write(text.encode())


http.server.HTTPServer(("127.0.0.1", int(port)), Endpoint).serve_forever()
