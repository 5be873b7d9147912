"""Runs each job once it is approved. Several workers can run, and each can be killed at any time."""

import json
import logging
import time
from sqlite3 import Connection

import operations
from authority import backend
from database import query, transaction
from fastapi import HTTPException

from approval_client import Denied, InvalidOperation, Operation, Pending, Refused, proto

POLL_INTERVAL_SECONDS = 1

log = logging.getLogger("worker")


def run(approval_id: str) -> None:
    with transaction() as db:
        job = db.execute("SELECT * FROM jobs WHERE approval_id = ?", (approval_id,)).fetchone()
        if job["state"] != "queued":
            return
        operation = Operation(**json.loads(job["operation"]))
        try:
            operations.check(db, operation)
            # After a crash, the same key is allowed again. The job is still open, so it has not run.
            backend.require(operation, approval_id, idempotency_key=job["idempotency_key"])
        except Pending:
            return
        except HTTPException as error:
            finish(db, approval_id, "failed", error=error.detail)
        except Denied as denial:
            finish(db, approval_id, "failed", error=f"denied: {denial.reason}")
        except (Refused, InvalidOperation) as error:
            # Not the message, which can contain a stop's reason.
            finish(db, approval_id, "failed", error=error.reason)
        else:
            finish(db, approval_id, "done", result=operations.execute(db, operation, job["secret_value"]))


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
    result = "succeeded" if job["state"] == "done" else "failed"
    if result == "succeeded":
        operations.update_tree(Operation(**json.loads(job["operation"])))
    match backend.get_approval(approval_id, namespace=tenant).state:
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
