"""Runs each job once it is approved. Several workers can run, and each can be killed at any time."""

import json
import logging
import time
import uuid
from collections.abc import Callable
from contextlib import closing
from sqlite3 import Connection, Row

import operations
import quorum
import tree
from accounts import find_user
from authority import backend, tenant_lock
from database import connect, query, transaction
from fastapi import HTTPException

from approval_client import ApprovalError, Closed, Denied, InvalidOperation, Operation, Refused, Unavailable, proto

POLL_INTERVAL_SECONDS = 1

# Longer than the policy's pending_ttl and approved_ttl together.
RETRY_PERIOD_SECONDS = 48 * 3600

RESULTS_BY_STATE = {"done": "succeeded", "failed": "failed", "unknown": "unknown"}

log = logging.getLogger("worker")


def run(job_id: str) -> None:
    [[tenant]] = query("SELECT tenant FROM jobs WHERE id = ?", job_id)
    # Only the last step opens a transaction, after the authority has answered.
    with tenant_lock(tenant), closing(connect()) as db:
        has_more_steps = True
        while has_more_steps:
            [job] = query("SELECT * FROM jobs WHERE id = ?", job_id)
            if job["state"] != "queued":
                return
            try:
                has_more_steps = step(db, job)
            except ApprovalError:
                if time.time() < job["create_time"] + RETRY_PERIOD_SECONDS:
                    raise
                state = "unknown" if job["has_tried"] else "failed"
                finish(db, job, state, error="the approval could not be checked in time")
                return


def step(db: Connection, job: Row) -> bool:
    """Returns True if the job has another step. Raises ApprovalError if the problem is not the
    job's, such as an outage or a wrong token.
    """
    operation = Operation(**json.loads(job["operation"]))
    approval = find_approval(job)
    # After reading the verdicts, so that a change of terms cancels all that were given before it.
    tree.catch_up(job["tenant"])
    try:
        operations.check(db, operation)
        if approval is None or is_cancelled_by_restore(approval):
            ask_again(db, job, operation)
            return False
        check_approvers(approval)
        if (blocked_reason := quorum.blocked_reason(approval)) != job["blocked_reason"]:
            db.execute("UPDATE jobs SET blocked_reason = ? WHERE id = ?", (blocked_reason, job["id"]))
        if approval.state == proto.APPROVAL_STATE_PENDING:
            return False  # Otherwise a verdict that arrives now would count without the check.
        if not job["has_tried"]:
            # A failover can erase the authority's record of the use, so commit our own first.
            db.execute("UPDATE jobs SET has_tried = 1 WHERE id = ?", (job["id"],))
            return True
        # After a crash, the same key is allowed again. A `with` block would report before the commit.
        backend.require(operation, approval.id, idempotency_key=job["idempotency_key"])
        execute(job, operation, approval)
    except HTTPException as error:
        fail(db, job, approval, error.detail)
    except Denied as denial:
        fail(db, job, approval, str(denial) if denial.requested_change else f"denied: {denial.reason}")
    except Closed as closed:
        fail(db, job, approval, f"the request is {closed.state.lower()}")
    except (Refused, InvalidOperation) as error:
        if error.reason == "ROLE_MISSING":  # A mistake in the policy causes this too.
            raise
        # Not the message, which can contain a stop's reason.
        fail(db, job, approval, error.reason)
    return False


def execute(job: Row, operation: Operation, approval: proto.Approval) -> None:
    with transaction() as db:
        # People may have changed anything while the authority answered.
        operations.check(db, operation)
        check_approvers(approval)
        finish(db, job, "done", result=operations.execute(db, operation, job["secret_value"]))


def ask_again(db: Connection, job: Row, operation: Operation) -> None:
    """Replaces an approval that a failover or a restore has ended, unless the job may have run."""
    if job["has_tried"]:
        raise HTTPException(409, "its approval is gone")
    prepared = backend.prepare_approval(operation)
    if not prepared.HasField("approval"):
        raise HTTPException(409, "it no longer needs approval, so call again")
    if prepared.approval.state == proto.APPROVAL_STATE_DENIED:
        raise Denied(prepared.approval, 0)
    log.warning("job %s asks again, with approval %s", job["id"], prepared.approval.id)
    db.execute(
        "UPDATE jobs SET approval_id = ?, idempotency_key = ? WHERE id = ?",
        (prepared.approval.id, str(uuid.uuid4()), job["id"]),
    )


def is_cancelled_by_restore(approval: proto.Approval) -> bool:
    return approval.cancellation.cause == proto.CANCELLATION_CAUSE_RESTORE


def find_approval(job: Row) -> proto.Approval | None:
    """None if a failover or a restore has lost it."""
    try:
        return backend.get_approval(job["approval_id"], namespace=job["tenant"])
    except Refused as error:
        # A wrong token or policy also hides the approval, but that can be repaired.
        roles = {binding.role for binding in backend.get_status(namespace=job["tenant"]).roles}
        if error.reason != "APPROVAL_NOT_FOUND" or "requester" not in roles:
            raise
        return None


def check_approvers(approval: proto.Approval) -> None:
    """The authority does not know who has left the product, so it still counts their verdicts."""
    if approval.state in (proto.APPROVAL_STATE_PENDING, proto.APPROVAL_STATE_APPROVED):
        for verdict in approval.verdicts:
            if find_user(verdict.approver.removeprefix("app:")) is None:
                raise HTTPException(409, "an approver has left")


def fail(db: Connection, job: Row, approval: proto.Approval | None, reason: str) -> None:
    """A worker that died after it used the approval may have had effects outside the database."""
    may_be_used = (
        approval is None or is_cancelled_by_restore(approval) or approval.state == proto.APPROVAL_STATE_CONSUMED
    )
    if job["has_tried"] and may_be_used:
        finish(db, job, "unknown", error=f"it may have run, so check before you ask again ({reason})")
    else:
        finish(db, job, "failed", error=reason)


def finish(db: Connection, job: Row, state: str, result: str | None = None, error: str | None = None) -> None:
    db.execute(
        """UPDATE jobs SET state = ?, result = ?, error = ?, secret_value = NULL, blocked_reason = NULL,
        finish_time = strftime('%Y-%m-%dT%H:%M:%SZ') WHERE id = ?""",
        (state, result, error, job["id"]),
    )


def report(job_id: str) -> None:
    """A report ends the idempotency key, so it must follow the commit. It is safe to repeat."""
    [job] = query("SELECT * FROM jobs WHERE id = ?", job_id)
    if job["state"] == "queued":
        return
    tenant = job["tenant"]
    # A job that has never tried cannot know what became of a used approval.
    result = RESULTS_BY_STATE[job["state"]] if job["has_tried"] else "unknown"
    approval = find_approval(job)
    match approval.state if approval else None:
        case proto.APPROVAL_STATE_CONSUMED:
            backend.report_result(job["approval_id"], result, detail=job["error"] or "", namespace=tenant)
        case proto.APPROVAL_STATE_PENDING | proto.APPROVAL_STATE_APPROVED:
            backend.withdraw_approval(job["approval_id"], reason=job["error"] or "", namespace=tenant)
    query("UPDATE jobs SET is_reported = 1 WHERE id = ?", job_id)


def process(job_id: str) -> None:
    run(job_id)
    report(job_id)


def update_tree(tenant: str) -> None:
    with tenant_lock(tenant):
        tree.catch_up(tenant)


def sweep(task: Callable[[str], None], statement: str) -> None:
    """Runs the task for each row. One that fails is retried in the next sweep."""
    for [key] in query(statement):
        try:
            task(key)
        except Unavailable as error:
            log.warning("%s will be retried: %s", key, error)
        except Exception:
            log.exception("%s will be retried", key)


def main() -> None:
    while True:
        sweep(update_tree, "SELECT DISTINCT tenant FROM tree_changes")
        sweep(process, "SELECT id FROM jobs WHERE NOT is_reported")
        time.sleep(POLL_INTERVAL_SECONDS)


if __name__ == "__main__":
    main()
