"""Keeps the authority's copy of the tree up to date, through a transactional outbox.

A change and its row in `tree_changes` commit together, so neither an outage nor a crash loses it.
"""

from sqlite3 import Connection

from authority import backend
from database import query

from approval_client import ROOT


def record_put(db: Connection, tenant: str, workspace_id: str, tag: str | None = None) -> None:
    db.execute(
        """INSERT INTO tree_changes (tenant, workspace_id, parent_id, name, tag)
        SELECT tenant, id, parent_id, name, ? FROM workspaces WHERE tenant = ? AND id = ?""",
        (tag, tenant, workspace_id),
    )


def record_deletion(db: Connection, tenant: str, workspace_id: str) -> None:
    db.execute("INSERT INTO tree_changes (tenant, workspace_id, is_deletion) VALUES (?, ?, 1)", (tenant, workspace_id))


def catch_up(tenant: str) -> None:
    """Sends the tenant's changes in order. Hold `tenant_lock`, or an old change could arrive last.

    Call it before you request or use an approval, because the tree decides the terms.
    """
    for change in query("SELECT * FROM tree_changes WHERE tenant = ? ORDER BY id", tenant):
        if change["is_deletion"]:
            backend.delete_workspace(change["workspace_id"], namespace=tenant)
        else:
            backend.put_workspace(
                change["workspace_id"],
                parent_id=change["parent_id"] or ROOT,
                display_name=change["name"],
                tags=[change["tag"]] if change["tag"] else [],
                namespace=tenant,
            )
        query("DELETE FROM tree_changes WHERE id = ?", change["id"])
