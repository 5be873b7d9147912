"""The product's users and their agents. A real product has a real sign-in."""

from dataclasses import dataclass
from typing import Annotated

from database import query
from fastapi import Depends, Header, HTTPException, Request


@dataclass
class User:
    id: str
    tenant: str
    name: str
    is_owner: bool
    leads: str | None


@dataclass
class Actor:
    """A user, or an agent that holds the user's API key."""

    user: User
    is_agent: bool
    reason: str = ""


def find_user(user_id: str) -> User | None:
    return next((User(**row) for row in query("SELECT * FROM users WHERE id = ?", user_id)), None)


def user_with_login(login: str) -> User:
    """In this example, a login such as acme.lena is also the session and the API key."""
    if rows := query("SELECT * FROM users WHERE tenant || '.' || name = ?", login):
        return User(**rows[0])
    raise HTTPException(401, "Sign in first.")


def signed_in(request: Request) -> User:
    """Tabs share the cookie, so a page must say whom it shows before it can change anything."""
    session = request.cookies.get("session", "")
    shown = request.headers.get("X-Page-Login", session if request.method == "GET" else None)
    if session and shown is None:
        raise HTTPException(400, "Send the login in the header X-Page-Login too.")
    if session and shown != session:
        raise HTTPException(412, "Somebody else has signed in since this page was loaded. Reload it.")
    return user_with_login(session)


SignedIn = Annotated[User, Depends(signed_in)]


def signed_in_owner(user: SignedIn) -> User:
    if not user.is_owner:
        raise HTTPException(403, "Only an owner can do this.")
    return user


def decode_header(value: str) -> str:
    """Starlette reads headers as Latin-1, but most clients send UTF-8."""
    try:
        return value.encode("latin-1").decode()
    except UnicodeDecodeError:
        return value


def acting(
    request: Request,
    x_agent_key: Annotated[str | None, Header()] = None,
    x_reason: Annotated[str, Header()] = "",
) -> Actor:
    if x_agent_key is not None:
        return Actor(user_with_login(x_agent_key), is_agent=True, reason=decode_header(x_reason))
    return Actor(signed_in(request), is_agent=False)


Owner = Annotated[User, Depends(signed_in_owner)]
Acting = Annotated[Actor, Depends(acting)]
