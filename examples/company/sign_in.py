"""A stand-in for the company's OpenID provider. It has no passwords, so anyone can be anyone.

Usage: sign_in.py DIRECTORY INBOX_ADDRESS
It writes the settings for the authority, and a token for each person, into the directory.
"""

import os
import secrets
import socket
import sys
import time
from html import escape
from pathlib import Path
from urllib.parse import parse_qsl, urlencode

import jwt
import uvicorn
from cryptography.hazmat.primitives.asymmetric.ec import SECP256R1, generate_private_key
from fastapi import FastAPI, HTTPException, Request
from fastapi.responses import HTMLResponse
from jwt.algorithms import ECAlgorithm

GROUPS_BY_PERSON = {
    "payments-1": ["payments"],
    "payments-2": ["payments"],
    "dba-1": ["platform", "dba"],
    "dba-2": ["platform", "dba"],
    "lead": ["platform", "leads"],
    "security": ["security"],
    "on-call": ["on-call"],
    "admin": ["admins"],
    "auditor": ["auditors"],
}
TOKEN_LIFETIME_SECONDS = 12 * 3600

KEY = generate_private_key(SECP256R1())
LISTENER = socket.create_server(("127.0.0.1", 0))
ISSUER = f"http://127.0.0.1:{LISTENER.getsockname()[1]}"
DATA = Path(sys.argv[1])
INBOX = sys.argv[2]

app = FastAPI()
id_tokens_by_code: dict[str, str] = {}


def sign(person: str, **claims: str) -> str:
    now = int(time.time())
    identity = {"sub": person, "email": f"{person}@acme.example", "groups": GROUPS_BY_PERSON[person]}
    times = {"iat": now, "auth_time": now, "exp": now + TOKEN_LIFETIME_SECONDS}
    key = jwt.Key.load(KEY, "ES256")
    return jwt.encode({"iss": ISSUER} | identity | times | claims, key, "ES256", headers={"kid": "1"})


@app.get("/.well-known/openid-configuration")
def discovery() -> dict[str, str]:
    return {"issuer": ISSUER, "authorization_endpoint": f"{ISSUER}/authorize", "token_endpoint": f"{ISSUER}/token"}


@app.get("/keys")
def keys() -> dict[str, object]:
    return {"keys": [ECAlgorithm.to_jwk(KEY.public_key(), as_dict=True) | {"kid": "1"}]}


@app.get("/authorize")
def authorize(state: str, nonce: str) -> HTMLResponse:
    rows = []
    for person, groups in GROUPS_BY_PERSON.items():
        code = secrets.token_urlsafe()
        id_tokens_by_code[code] = sign(person, aud="approvals", nonce=nonce)
        url = f"http://{INBOX}/callback?{urlencode({'code': code, 'state': state})}"
        rows.append(f'<li><a href="{escape(url)}">{person}</a>, in {" and ".join(groups)}')
    return HTMLResponse(
        f"<!doctype html><html lang=en><title>Sign in</title><h1>Sign in as</h1><ul>{''.join(rows)}</ul>"
    )


@app.post("/token")
async def token(request: Request) -> dict[str, str]:
    code = dict(parse_qsl((await request.body()).decode())).get("code", "")
    if code not in id_tokens_by_code:
        raise HTTPException(400, "the code is unknown or used")
    return {"id_token": id_tokens_by_code.pop(code), "access_token": "unused", "token_type": "Bearer"}


os.umask(0o077)  # Only their owner may read the tokens.
for person in GROUPS_BY_PERSON:
    (DATA / f"{person}.token").write_text(sign(person, aud="approval-authority"))
(DATA / "sign-in.toml").write_text(f"""
[auth.jwt.corp]
issuer = "{ISSUER}"
audience = "approval-authority"
jwks = "{ISSUER}/keys"
groups_claim = "groups"
alias_claim = "email"

[inbox]
listen = "{INBOX}"
public_url = "http://{INBOX}"
login = "corp"
client_id = "approvals"
""")
uvicorn.Server(uvicorn.Config(app, log_level="warning")).run([LISTENER])
