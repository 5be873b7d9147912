"""Sign-up, members and the tenant's setting. Only people change these, never their agents."""

import secrets
from sqlite3 import Connection
from typing import Annotated

import tree
from accounts import Owner, SignedIn, User
from authority import groups_of
from database import query, transaction
from fastapi import APIRouter, Body, HTTPException
from pydantic import BaseModel, Field

SAMPLE_WORKSPACES = [("team", "org", "Checkout"), ("w1", "team", "Payments"), ("w2", "org", "Analytics")]

# A quorum of two needs three owners: the requester doesn't count, and leads can't decide everywhere.
MAX_SMALL_TEAM_OWNERS = 2

Name = Annotated[str, Field(pattern="^[A-Za-z0-9_-]{1,63}$")]

router = APIRouter()


class SignUp(BaseModel):
    tenant: Name
    name: Name


class Member(BaseModel):
    name: Name
    is_owner: bool = False
    leads: Name | None = None


@router.post("/tenants", status_code=201)
def sign_up(form: SignUp) -> User:
    tenant = form.tenant
    with transaction() as db:
        # Calls without a namespace go to "default".
        if tenant == "default" or not db.execute("INSERT OR IGNORE INTO tenants (id) VALUES (?)", (tenant,)).rowcount:
            raise HTTPException(409, "This name is taken.")
        insert = "INSERT INTO workspaces (tenant, id, parent_id, name) VALUES (?, ?, ?, ?)"
        db.execute(insert, (tenant, "org", None, tenant))
        set_tag(db, tenant, "single-user")
        for workspace_id, parent_id, name in SAMPLE_WORKSPACES:
            db.execute(insert, (tenant, workspace_id, parent_id, name))
            tree.record_put(db, tenant, workspace_id)
        return insert_user(db, tenant, Member(name=form.name, is_owner=True))


def set_tag(db: Connection, tenant: str, tag: str | None) -> None:
    tree.record_put(db, tenant, "org", tag)
    db.execute("UPDATE tenants SET tag = ? WHERE id = ?", (tag, tenant))


def insert_user(db: Connection, tenant: str, member: Member) -> User:
    values = (f"user_{secrets.token_hex(8)}", tenant, member.name, member.is_owner, member.leads)
    if not db.execute("INSERT OR IGNORE INTO users VALUES (?, ?, ?, ?, ?)", values).rowcount:
        raise HTTPException(409, "This name is taken.")
    return User(*values)


@router.get("/logins")
def list_logins() -> list[str]:
    return [f"{tenant}.{name}" for tenant, name in query("SELECT tenant, name FROM users")]


@router.get("/tenant")
def get_tenant(user: SignedIn):
    [tenant] = query("SELECT * FROM tenants WHERE id = ?", user.tenant)
    return dict(tenant) | {
        "user": user,
        "is_approver": bool(groups_of(user.id)),
        "members": [dict(row) for row in query("SELECT * FROM users WHERE tenant = ?", user.tenant)],
        "workspaces": [dict(row) for row in query("SELECT * FROM workspaces WHERE tenant = ?", user.tenant)],
    }


@router.put("/tenant/single-user")
def change_setting(owner: Owner, enabled: Annotated[bool, Body(embed=True)]) -> None:
    with transaction() as db:
        [members] = db.execute("SELECT count(*) FROM users WHERE tenant = ?", (owner.tenant,)).fetchone()
        if members > 1:
            raise HTTPException(409, "The organisation has several members.")
        set_tag(db, owner.tenant, "single-user" if enabled else "small-team")


@router.post("/members", status_code=201)
def add_member(owner: Owner, member: Member) -> User:
    with transaction() as db:
        user = insert_user(db, owner.tenant, member)
        [tag] = db.execute("SELECT tag FROM tenants WHERE id = ?", (owner.tenant,)).fetchone()
        [owners] = db.execute("SELECT count(*) FROM users WHERE tenant = ? AND is_owner", (owner.tenant,)).fetchone()
        # A change of members never relaxes the terms, so a tenant without a tag gets none.
        is_small_team = tag is not None and owners <= MAX_SMALL_TEAM_OWNERS
        # No job runs until the authority has this tag, so the new member never gets the old terms.
        set_tag(db, owner.tenant, "small-team" if is_small_team else None)
        return user


@router.delete("/members/{user_id}")
def remove_member(owner: Owner, user_id: str) -> None:
    """The worker then withdraws the open requests that this user has made or approved."""
    if user_id == owner.id:
        raise HTTPException(409, "Ask another owner to remove you.")
    query("DELETE FROM users WHERE tenant = ? AND id = ?", owner.tenant, user_id)
