"""Turns an agent's call into a job, which the worker runs once it is approved."""

import json
import uuid
from contextlib import ExitStack
from dataclasses import asdict
from sqlite3 import Connection

import operations
from accounts import Actor
from authority import backend
from database import transaction
from fastapi.responses import JSONResponse

from approval_client import Operation, proto, request_hash


def submit(
    actor: Actor, workspace_id: str, action: str, context: dict, secret_value: str | None = None
) -> JSONResponse:
    operation = Operation(
        namespace=actor.user.tenant,
        workspace_id=workspace_id,
        action=action,
        context=context,
        on_behalf_of=actor.user.id,
        reason=actor.reason,
    )
    # The permit outlasts the transaction, so that it reports after the commit.
    with ExitStack() as permits, transaction() as db:
        if actor.is_agent and (response := read_job(db, operation)):
            return response
        operations.check(db, operation)
        if actor.is_agent:
            prepared = backend.prepare_approval(operation)
            if prepared.HasField("approval"):
                return store_job(db, operation, prepared.approval, secret_value)
            # Preparing permits nothing. Only this call uses a budget.
            permits.enter_context(backend.require(operation))
        result = operations.execute(db, operation, secret_value)
    operations.update_tree(operation)
    return JSONResponse({"status": "done", "result": result})


def store_job(db: Connection, operation: Operation, approval: proto.Approval, secret_value: str | None) -> JSONResponse:
    if approval.state == proto.APPROVAL_STATE_DENIED:
        reasons = [verdict.reason for verdict in approval.verdicts if verdict.decision == proto.DECISION_DENY]
        return JSONResponse({"status": "denied", "reason": " ".join(reasons)}, 403)
    db.execute(
        """INSERT INTO jobs (approval_id, idempotency_key, tenant, user_id, request_hash, operation, secret_value)
        VALUES (?, ?, ?, ?, ?, ?, ?) ON CONFLICT (approval_id) DO UPDATE SET is_awaited = 1""",
        (
            approval.id,
            str(uuid.uuid4()),
            operation.namespace,
            operation.on_behalf_of,
            approval.request_hash,
            json.dumps(asdict(operation)),
            secret_value,
        ),
    )
    return JSONResponse({"status": "pending_approval", "approval_id": approval.id}, 202)


def read_job(db: Connection, operation: Operation) -> JSONResponse | None:
    """Answers a repeated call. Once the agent has read the result, the same call is a new request."""
    job = db.execute(
        "SELECT * FROM jobs WHERE user_id = ? AND request_hash = ? AND is_awaited",
        (operation.on_behalf_of, request_hash(operation.workspace_id, operation.action, operation.context)),
    ).fetchone()
    if job is None:
        return None
    if job["state"] == "open":
        return JSONResponse({"status": "pending_approval", "approval_id": job["approval_id"]}, 202)
    db.execute("UPDATE jobs SET is_awaited = 0, result = NULL WHERE approval_id = ?", (job["approval_id"],))
    fields = {"status": job["state"], "approval_id": job["approval_id"], "finish_time": job["finish_time"]}
    if job["state"] == "failed":
        return JSONResponse(fields | {"reason": job["error"]}, 409)
    return JSONResponse(fields | {"result": job["result"]})
