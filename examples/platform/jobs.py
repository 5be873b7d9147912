"""Turns an agent's call into a job, which the worker runs once it is approved."""

import json
import uuid
from contextlib import closing
from dataclasses import asdict
from sqlite3 import Connection, Row

import operations
import quorum
import tree
from accounts import Actor, User
from anyio import CapacityLimiter, to_thread
from authority import backend, tenant_lock
from database import connect, transaction
from fastapi import HTTPException
from fastapi.responses import JSONResponse

from approval_client import Denied, Operation, proto, request_hash

# During an outage, agents' calls would otherwise take all the threads that serve people.
AGENT_THREADS = CapacityLimiter(20)


async def submit(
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
    if actor.is_agent:
        return await to_thread.run_sync(ask, operation, secret_value, limiter=AGENT_THREADS)
    return await to_thread.run_sync(run_now, operation, secret_value)


def run_now(operation: Operation, secret_value: str | None) -> JSONResponse:
    with transaction() as db:
        operations.check(db, operation)
        return JSONResponse({"status": "done", "result": operations.execute(db, operation, secret_value)})


def ask(operation: Operation, secret_value: str | None) -> JSONResponse:
    # This connection opens no transaction, so it locks nothing while the authority answers.
    with closing(connect()) as db:
        if response := answer_without_authority(db, operation):
            return response
        with tenant_lock(operation.namespace):
            # Another call may have stored a job while this one waited.
            if response := answer_without_authority(db, operation):
                return response
            tree.catch_up(operation.namespace)
            prepared = backend.prepare_approval(operation)
            if prepared.HasField("approval"):
                return store_job(db, operation, prepared.approval, secret_value)
            # Preparing permits nothing. Only this call uses a budget.
            with backend.require(operation):
                return run_now(operation, secret_value)


def answer_without_authority(db: Connection, operation: Operation) -> JSONResponse | None:
    """Returns the open job of this call, if there is one. Raises HTTPException if it cannot run."""
    if job := find_open_job(db, operation):
        return queued(job["id"], job["approval_id"], job["blocked_reason"])
    operations.check(db, operation)
    refuse_conflict(db, operation)
    return None


def store_job(db: Connection, operation: Operation, approval: proto.Approval, secret_value: str | None) -> JSONResponse:
    if approval.state == proto.APPROVAL_STATE_DENIED:
        return JSONResponse({"status": "denied", "reason": Denied(approval, 0).reason}, 403)
    blocked_reason = quorum.blocked_reason(approval)
    db.execute(
        """INSERT INTO jobs
        (id, approval_id, idempotency_key, tenant, user_id, request_hash, operation, secret_value, blocked_reason)
        VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?) ON CONFLICT (id) DO NOTHING""",
        (
            approval.id,
            approval.id,
            str(uuid.uuid4()),
            operation.namespace,
            operation.on_behalf_of,
            approval.request_hash,
            json.dumps(asdict(operation)),
            secret_value,
            blocked_reason,
        ),
    )
    return queued(approval.id, approval.id, blocked_reason)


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


def queued(job_id: str, approval_id: str, blocked_reason: str | None) -> JSONResponse:
    url = f"/jobs/{job_id}"
    message = f"This will run once it is approved. Do not repeat the call: read {url} for the result."
    body = {
        "status": "queued",
        "approval_id": approval_id,
        "url": url,
        "message": message,
        "blocked_reason": blocked_reason,
    }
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
    body = {"status": job["state"]} | {key: job[key] for key in ("result", "error", "blocked_reason", "finish_time")}
    return JSONResponse(body, headers={"Cache-Control": "no-store"})
