"""Runs the workflow of the module `deleting` for each workspace, or resumes it, and prints how each
ends.

usage: dbos_worker.py DATABASE_FILE WORKSPACE...
"""

import os
import signal
import sys
from concurrent.futures import ThreadPoolExecutor

import deleting
from dbos import DBOS, SetWorkflowID

from approval_client import Pending


def report(line: str) -> None:
    os.write(sys.stdout.fileno(), f"{line}\n".encode())


def delete(workspace: str) -> None:
    report(f"executed {workspace}")
    if workspace.startswith("crash"):
        os.kill(os.getpid(), signal.SIGKILL)


@DBOS.step()
def require(workspace: str) -> None:
    deleting.gate.require(deleting.deletion(workspace))


@DBOS.workflow()
def catch_pending(workspace: str) -> None:
    """After a restart, DBOS raises the stored exception of the step again."""
    try:
        require(workspace)
    except Pending as pending:
        report(f"caught {pending.approval.id}")
    deleting.delete_workspace(workspace)


def run(workspace: str) -> None:
    workflow = catch_pending if workspace.startswith("catch") else deleting.delete_workspace
    with SetWorkflowID(workspace):
        handle = DBOS.start_workflow(workflow, workspace)
    try:
        handle.get_result()
        report(f"finished {workspace}")
    except BaseException as error:
        report(f"{type(error).__name__} {workspace}")


deleting.delete = delete
database, *workspaces = sys.argv[1:]
DBOS(config={"name": "deleting", "system_database_url": f"sqlite:///{database}", "log_level": "CRITICAL"})
DBOS.launch()
with ThreadPoolExecutor(len(workspaces)) as threads:
    list(threads.map(run, workspaces))
DBOS.destroy()
