"""A mail server that takes every message and prints it as a line of JSON. It wants STARTTLS and a login.

usage: mail_server.py CERTIFICATE KEY
"""

import asyncio
import email
import email.policy
import json
import ssl
import sys
from collections import Counter

from aiosmtpd.smtp import SMTP, AuthResult


def say(**said):
    print(json.dumps(said), flush=True)


class Mailbox:
    def __init__(self):
        self.attempts = Counter()

    async def handle_RCPT(self, server, session, envelope, address, options):
        # The address chooses the reply: 451@… always gets 451, and 451x2@… gets it twice.
        code, _, times = address.partition("@")[0].partition("x")
        self.attempts[address] += 1
        if code.isdigit() and (not times or self.attempts[address] <= int(times)):
            return f"{code} refused"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, server, session, envelope):
        # The subject as a mail client shows it.
        subject = email.message_from_bytes(envelope.content, policy=email.policy.default)["subject"]
        say(hello=session.host_name, to=envelope.rcpt_tos, subject=subject, mail=envelope.content.decode())
        return "250 OK"


def log_in(server, session, envelope, mechanism, login):
    return AuthResult(success=(login.login, login.password) == (b"authority", b"p@ss"))


async def serve():
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(sys.argv[1], sys.argv[2])

    mailbox = Mailbox()

    def session():
        return SMTP(mailbox, tls_context=context, require_starttls=True, authenticator=log_in, auth_required=True)

    server = await asyncio.get_running_loop().create_server(session, "127.0.0.1", 0)
    say(port=server.sockets[0].getsockname()[1])
    await server.serve_forever()


asyncio.run(serve())
