"""Runs the snippets of a framework verbatim, in one session like that of `python -m asyncio`.
Before the last one, it approves the call.

usage: snippets.py HEADING FRAMEWORK [CODE]

FRAMEWORK names the scripted model, which calls the tool once. CODE runs while that call waits.
"""

import ast
import asyncio
import inspect
import sys
import warnings

import models
import pages
from approval_client import proto
from servers import Approver

heading, framework, *during_wait = sys.argv[1:]
calls = iter([{"c": ("delete_workspace", {"workspace": "w1"})}])
# A snippet must not use a deprecated API.
warnings.filterwarnings("error", category=DeprecationWarning, module="__main__")
names = {"__name__": "__main__", "model": getattr(models, framework)(lambda _: next(calls, {}))}


async def paste(snippet: str) -> None:
    done = eval(compile(snippet, heading, "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), names)
    if inspect.iscoroutine(done):
        await done


async def main() -> None:
    (gate,), (start, resume) = pages.snippets(pages.FRAMEWORKS), pages.snippets(pages.FRAMEWORKS, heading)
    await paste(gate)
    await paste(start)
    for code in during_wait:
        try:
            await paste(code)
        except Exception as error:
            print("\nraised", type(error).__name__, flush=True)
    approver = Approver()
    approver.decide_newest("w1")
    await paste(resume)
    print("\nresult", proto.OperationResult.Name(approver.results("w1")[0]), flush=True)


asyncio.run(main())
