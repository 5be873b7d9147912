"""A worker for the module `deleting`, and for a workflow that runs several of its workflows at
once.

usage: temporal_worker.py ADDRESS
"""

import asyncio
import sys

import deleting
from temporalio import workflow
from temporalio.client import Client
from temporalio.worker import Worker


@workflow.defn
class DeleteAll:
    @workflow.run
    async def run(self, workspaces: list[str]) -> list[str]:
        children = (workflow.execute_child_workflow(deleting.DeleteWorkspace.run, name, id=name) for name in workspaces)
        return await asyncio.gather(*children)


async def main() -> None:
    client = await Client.connect(sys.argv[1])
    workflows, activities = (
        [DeleteAll, deleting.DeleteWorkspace],
        [deleting.prepare_approval, deleting.delete_workspace, deleting.withdraw_approval],
    )
    # With a cache, the server would offer each task to the killed worker for ten seconds.
    await Worker(client, task_queue="q", workflows=workflows, activities=activities, max_cached_workflows=0).run()


if __name__ == "__main__":
    asyncio.run(main())
