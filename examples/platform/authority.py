"""The connection to the approval authority, and the tokens of the product's users."""

import os
import sqlite3
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager

import jwt
from accounts import User, find_user
from database import DATA

from approval_client import AsyncGate, Gate, Unavailable

ISSUER_KEY = jwt.PyJWK.from_json((DATA / "issuer.key").read_text())
URL = os.environ["APPROVAL_AUTHORITY_SERVER"]

LOCK_TIMEOUT_SECONDS = 10

backend = Gate(URL, os.environ["BACKEND_TOKEN_FILE"])

# These serve the page. Their deadline is how long it takes to notice an outage.
users_gate = AsyncGate(URL, deadline=5)
backend_reader = AsyncGate(URL, os.environ["BACKEND_TOKEN_FILE"], deadline=5)


@contextmanager
def tenant_lock(tenant: str) -> Iterator[None]:
    """Lets one thread or process at a time work on a tenant's jobs, and send its tree.

    Only code that needs the authority takes this lock, so nothing else waits during an outage. It
    is an empty database, which a crash unlocks. In PostgreSQL, use an advisory lock.
    """
    with closing(sqlite3.connect(DATA / f"tenant-{tenant}.lock", timeout=LOCK_TIMEOUT_SECONDS)) as lock:
        try:
            lock.execute("BEGIN IMMEDIATE")
        except sqlite3.OperationalError as error:
            raise Unavailable(f"cannot lock the tenant {tenant}: {error}") from error
        yield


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
