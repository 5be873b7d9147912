"""The product's own rules, and the effects of its operations."""

import secrets
from sqlite3 import Connection

import tree
from fastapi import HTTPException

from approval_client import Operation

ACTIONS_WITH_SECRET_RESULTS = {"org_token_mint"}


def check(db: Connection, operation: Operation) -> None:
    """Call it before the gate, so that an operation that fails anyway uses up no approval."""

    def exists(rows: str, value: object) -> bool:
        return bool(db.execute(f"SELECT 1 FROM {rows} AND tenant = ?", (value, operation.namespace)).fetchone())

    if not exists("users WHERE id = ?", operation.on_behalf_of):
        raise HTTPException(403, "the user has left")
    if not exists("workspaces WHERE id = ?", operation.workspace_id):
        raise HTTPException(404, "there is no such workspace")
    if operation.action == "delete_workspace":
        if operation.workspace_id == "org":
            raise HTTPException(409, "the root cannot be deleted")
        if exists("workspaces WHERE parent_id = ?", operation.workspace_id):
            raise HTTPException(409, "delete its children first")


def execute(db: Connection, operation: Operation, secret_value: str | None) -> str:
    """Changes only the database, so a crash before the commit leaves no effect."""
    workspace = (operation.namespace, operation.workspace_id)
    match operation.action:
        case "delete_workspace":
            db.execute("DELETE FROM workspaces WHERE tenant = ? AND id = ?", workspace)
            tree.record_deletion(db, *workspace)
            return "deleted"
        case "deprovision_workspace":
            db.execute("UPDATE workspaces SET is_running = 0 WHERE tenant = ? AND id = ?", workspace)
            return "deprovisioned"
        case "secret_write":
            db.execute(
                "REPLACE INTO secrets VALUES (?, ?, ?, ?)", (*workspace, operation.context["name"], secret_value)
            )
            return "written"
        case "org_token_mint":
            return secrets.token_urlsafe()
    raise ValueError(f"unknown action {operation.action}")
