"""Runs programs in forks of one process. Importing a framework takes much longer than an agent's
run, so this process does it once.

It runs no agent itself, and opens no connection.
"""

import gc
import json
import os
import re
import runpy
import signal
import subprocess
import sys
from contextlib import contextmanager


class Forks:
    """The tests' handle to the forking process. One program runs at a time."""

    def __init__(self, python, home):
        variables = os.environ | {"HOME": str(home), "TMPDIR": str(home)}
        self.parent = subprocess.Popen(
            [python, __file__], env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )

    @contextmanager
    def start(self, code, directory, *command, **variables):
        """Runs a program in a directory, after the imports in `code`. At the end of the block, it
        is killed.

        Yields the lines that it prints. The last one is `ended`, with the exit code or the signal.
        """
        imports = re.findall(r"^ *(from \S+ import [\w, ]+)$", code, re.MULTILINE)
        print(json.dumps([imports, directory, variables, command], default=str), file=self.parent.stdin, flush=True)
        pid, lines = int(self.parent.stdout.readline()), self._lines()
        try:
            yield lines
        finally:
            os.kill(pid, signal.SIGKILL)
            print(file=self.parent.stdin, flush=True)
            list(lines)

    def _lines(self):
        for line in self.parent.stdout:
            if line.strip():
                yield line.strip()
            if line.startswith("ended "):
                return


def serve():
    # The frameworks create millions of objects. Collecting them would take longer than the
    # programs.
    gc.disable()
    for line in sys.stdin:
        imports, directory, variables, command = json.loads(line)
        exec("\n".join(imports), {})
        gc.freeze()
        if (pid := os.fork()) == 0:
            print(os.getpid(), flush=True)
            os.chdir(directory)
            os.environ.update(variables)
            sys.argv = command
            runpy.run_path(command[0], run_name="__main__")
            return
        print("\nended", os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT).si_status, flush=True)
        # The process id must not be reused until the test has sent its signal.
        sys.stdin.readline()
        os.wait()


if __name__ == "__main__":
    serve()
