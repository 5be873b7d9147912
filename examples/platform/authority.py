"""The connection to the approval authority, and the tokens of the product's users."""

import os
import time

import jwt
from accounts import User, find_user
from database import DATA

from approval_client import AsyncGate, Gate

ISSUER_KEY = jwt.PyJWK.from_json((DATA / "issuer.key").read_text())
URL = os.environ["APPROVAL_AUTHORITY_SERVER"]

backend = Gate(URL, os.environ["BACKEND_TOKEN_FILE"])
users_gate = AsyncGate(URL)


def groups_of(user_id: str) -> list[str]:
    """Reads the user again each time, because a stream can outlast their role."""
    user = find_user(user_id)
    if user and user.is_owner:
        return [f"approver/{user.tenant}"]
    if user and user.leads:
        return [f"approver/{user.tenant}/{user.leads}"]
    return []


def token_for(user_id: str) -> str:
    """This token can approve, so it goes only to the authority, never to a browser or an agent."""
    claims = {
        "iss": "https://platform.example",
        "aud": "approval-authority",
        "sub": user_id,
        "groups": groups_of(user_id),
        "exp": int(time.time()) + 60,
    }
    return jwt.encode(claims, ISSUER_KEY.key, "EdDSA", headers={"kid": "1"})


def as_user(user: User) -> AsyncGate:
    return users_gate.with_token(lambda: token_for(user.id))
