"""Turns an agent's call into a job, which the worker runs once it is approved."""

import json
import uuid
from contextlib import ExitStack
from dataclasses import asdict
from sqlite3 import Connection, Row

import operations
from accounts import Actor, User
from authority import backend
from database import transaction
from fastapi import HTTPException
from fastapi.responses import JSONResponse

from approval_client import Denied, Operation, proto, request_hash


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
        if actor.is_agent and (job := find_open_job(db, operation)):
            return queued(job["id"], job["approval_id"])
        operations.check(db, operation)
        if actor.is_agent:
            refuse_conflict(db, operation)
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
        return JSONResponse({"status": "denied", "reason": Denied(approval, 0).reason}, 403)
    db.execute(
        """INSERT INTO jobs (id, approval_id, idempotency_key, tenant, user_id, request_hash, operation, secret_value)
        VALUES (?, ?, ?, ?, ?, ?, ?, ?) ON CONFLICT (id) DO NOTHING""",
        (
            approval.id,
            approval.id,
            str(uuid.uuid4()),
            operation.namespace,
            operation.on_behalf_of,
            approval.request_hash,
            json.dumps(asdict(operation)),
            secret_value,
        ),
    )
    return queued(approval.id, approval.id)


def find_open_job(db: Connection, operation: Operation) -> Row | None:
    """A finished job never answers a call, because another operation may have undone its effect."""
    operation_hash = request_hash(operation.workspace_id, operation.action, operation.context)
    return db.execute(
        "SELECT * FROM jobs WHERE tenant = ? AND user_id = ? AND request_hash = ? AND state = 'queued'",
        (operation.namespace, operation.on_behalf_of, operation_hash),
    ).fetchone()


def refuse_conflict(db: Connection, operation: Operation) -> None:
    """Jobs run in the order of their approval, so an older write could overwrite a newer one."""
    if operation.action != "secret_write":
        return
    open_writes = db.execute(
        """SELECT 1 FROM jobs WHERE tenant = ? AND state = 'queued'
        AND json_extract(operation, '$.action') = 'secret_write'
        AND json_extract(operation, '$.workspace_id') = ? AND json_extract(operation, '$.context.name') = ?""",
        (operation.namespace, operation.workspace_id, operation.context["name"]),
    )
    if open_writes.fetchone():
        raise HTTPException(409, "another write of this secret is queued; ask again when that job has ended")


def queued(job_id: str, approval_id: str) -> JSONResponse:
    url = f"/jobs/{job_id}"
    message = f"This will run once it is approved. Do not repeat the call: read {url} for the result."
    body = {"status": "queued", "approval_id": approval_id, "url": url, "message": message}
    return JSONResponse(body, 202, headers={"Location": url})


def read(user: User, job_id: str) -> JSONResponse:
    with transaction() as db:
        job = db.execute(
            "SELECT * FROM jobs WHERE id = ? AND tenant = ? AND user_id = ?",
            (job_id, user.tenant, user.id),
        ).fetchone()
        if job is None:
            raise HTTPException(404, "there is no such job")
        if json.loads(job["operation"])["action"] in operations.ACTIONS_WITH_SECRET_RESULTS:
            db.execute("UPDATE jobs SET result = NULL WHERE id = ?", (job_id,))
    body = {"status": job["state"], "result": job["result"], "error": job["error"], "finish_time": job["finish_time"]}
    return JSONResponse(body, headers={"Cache-Control": "no-store"})
