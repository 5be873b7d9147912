"""Runs each job once it is approved. Several workers can run, and each can be killed at any time."""

import json
import logging
import time
from sqlite3 import Connection, Row

import operations
from accounts import find_user
from authority import backend
from database import query, transaction
from fastapi import HTTPException

from approval_client import ApprovalError, Closed, Denied, InvalidOperation, Operation, Refused, proto

POLL_INTERVAL_SECONDS = 1

# Longer than the policy's pending_ttl and approved_ttl together.
RETRY_PERIOD_SECONDS = 48 * 3600

log = logging.getLogger("worker")


def run(approval_id: str) -> None:
    with transaction() as db:
        job = db.execute("SELECT * FROM jobs WHERE approval_id = ?", (approval_id,)).fetchone()
        if job["state"] != "queued":
            return
        try:
            attempt(db, job)
        except ApprovalError:
            if time.time() < job["create_time"] + RETRY_PERIOD_SECONDS:
                raise
            # Only the authority knows whether an earlier attempt has used the approval.
            finish(db, approval_id, "unknown", error="the approval could not be checked in time")


def attempt(db: Connection, job: Row) -> None:
    """Raises ApprovalError if the problem is not the job's, such as an outage or a wrong token."""
    operation = Operation(**json.loads(job["operation"]))
    approval = find_approval(job)
    if approval is None:
        finish(db, job["approval_id"], "unknown", error="its approval is gone, so check before you ask again")
        return
    try:
        operations.check(db, operation)
        check_approvers(approval)
        if approval.state == proto.APPROVAL_STATE_PENDING:
            return  # Otherwise a verdict that arrives now would count without the check.
        # After a crash, the same key is allowed again. A `with` block would report before the commit.
        backend.require(operation, approval.id, idempotency_key=job["idempotency_key"])
    except HTTPException as error:
        fail(db, approval, error.detail)
    except Denied as denial:
        fail(db, approval, f"denied: {denial.reason}")
    except Closed as closed:
        fail(db, approval, f"the request is {closed.state.lower()}")
    except (Refused, InvalidOperation) as error:
        if error.reason == "ROLE_MISSING":  # A mistake in the policy causes this too.
            raise
        # Not the message, which can contain a stop's reason.
        fail(db, approval, error.reason)
    else:
        finish(db, approval.id, "done", result=operations.execute(db, operation, job["secret_value"]))


def find_approval(job: Row) -> proto.Approval | None:
    """None if the authority was restored from a backup that is older than the job."""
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


def fail(db: Connection, approval: proto.Approval, reason: str) -> None:
    """A worker that died after it used the approval may have had effects outside the database."""
    use_may_be_lost = approval.cancellation.cause == proto.CANCELLATION_CAUSE_RESTORE
    if approval.state == proto.APPROVAL_STATE_CONSUMED or use_may_be_lost:
        finish(db, approval.id, "unknown", error=f"it may have run, so check before you ask again ({reason})")
    else:
        finish(db, approval.id, "failed", error=reason)


def finish(db: Connection, approval_id: str, state: str, result: str | None = None, error: str | None = None) -> None:
    db.execute(
        """UPDATE jobs SET state = ?, result = ?, error = ?, secret_value = NULL,
        finish_time = strftime('%Y-%m-%dT%H:%M:%SZ') WHERE approval_id = ?""",
        (state, result, error, approval_id),
    )


def report(approval_id: str) -> None:
    """A report ends the idempotency key, so it must follow the commit. It is safe to repeat."""
    [job] = query("SELECT * FROM jobs WHERE approval_id = ?", approval_id)
    if job["state"] == "queued":
        return
    tenant = job["tenant"]
    result = "succeeded" if job["state"] == "done" else "unknown"
    if result == "succeeded":
        operations.update_tree(Operation(**json.loads(job["operation"])))
    approval = find_approval(job)
    match approval.state if approval else None:
        case proto.APPROVAL_STATE_CONSUMED:
            backend.report_result(approval_id, result, detail=job["error"] or "", namespace=tenant)
        case proto.APPROVAL_STATE_PENDING | proto.APPROVAL_STATE_APPROVED:
            backend.withdraw_approval(approval_id, reason=job["error"] or "", namespace=tenant)
    query("UPDATE jobs SET is_reported = 1 WHERE approval_id = ?", approval_id)


def main() -> None:
    while True:
        for [approval_id] in query("SELECT approval_id FROM jobs WHERE NOT is_reported"):
            try:
                run(approval_id)
                report(approval_id)
            except Exception:
                log.exception("job %s will be retried", approval_id)
        time.sleep(POLL_INTERVAL_SECONDS)


if __name__ == "__main__":
    main()
