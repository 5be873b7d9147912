"""The product's users and their agents. A real product has a database and a real sign-in."""

from dataclasses import dataclass
from typing import Annotated

from fastapi import Cookie, Depends, Header, HTTPException


@dataclass
class User:
    id: str
    name: str
    tenant: str
    is_owner: bool = False
    leads: str | None = None


@dataclass
class Actor:
    """A user, or an agent that holds the user's API key."""

    user: User
    is_agent: bool


USERS: dict[str, User] = {}
"""By login, such as acme.lena. In this example, the login is also the session and the API key."""


def signed_in(session: Annotated[str, Cookie()] = "") -> User:
    if session not in USERS:
        raise HTTPException(401, "sign in first")
    return USERS[session]


def acting(session: Annotated[str, Cookie()] = "", x_agent_key: Annotated[str | None, Header()] = None) -> Actor:
    if x_agent_key is not None:
        return Actor(signed_in(x_agent_key), is_agent=True)
    return Actor(signed_in(session), is_agent=False)


SignedIn = Annotated[User, Depends(signed_in)]
Acting = Annotated[Actor, Depends(acting)]
