"""The product's users and their agents. A real product has a real sign-in."""

from dataclasses import dataclass
from typing import Annotated

from database import query
from fastapi import Cookie, Depends, Header, HTTPException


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


def signed_in(session: Annotated[str, Cookie()] = "") -> User:
    """In this example, a login such as acme.lena is also the session and the API key."""
    if rows := query("SELECT * FROM users WHERE tenant || '.' || name = ?", session):
        return User(**rows[0])
    raise HTTPException(401, "Sign in first.")


SignedIn = Annotated[User, Depends(signed_in)]


def signed_in_owner(user: SignedIn) -> User:
    if not user.is_owner:
        raise HTTPException(403, "Only an owner can do this.")
    return user


def acting(
    session: Annotated[str, Cookie()] = "",
    x_agent_key: Annotated[str | None, Header()] = None,
    x_reason: Annotated[str, Header()] = "",
) -> Actor:
    if x_agent_key is not None:
        return Actor(signed_in(x_agent_key), is_agent=True, reason=x_reason)
    return Actor(signed_in(session), is_agent=False)


Owner = Annotated[User, Depends(signed_in_owner)]
Acting = Annotated[Actor, Depends(acting)]
