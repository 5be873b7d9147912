"""Runs the snippets for the Claude Agent SDK, and prints the session. Then it kills itself and its
children.

usage: claude_agent.py [SESSION]     (to resume)
"""

import ast
import asyncio
import os
import signal
import sys

import pages

(gate,), (first, second) = pages.snippets(pages.FRAMEWORKS), pages.snippets(pages.FRAMEWORKS, "Claude Agent SDK")
names = {"__name__": "__main__"}
if sys.argv[1:]:
    # The last line of the first snippet starts a run.
    first = first.rstrip().rsplit("\n", 1)[0] + "\n" + second
    names["session"] = sys.argv[1]
asyncio.run(eval(compile(gate + first, "snippets", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), names))
print(names["session"], flush=True)
os.killpg(0, signal.SIGKILL)
