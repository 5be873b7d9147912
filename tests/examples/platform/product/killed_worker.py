"""The example's worker, killed at the worst moment: after the consume, and before its commit."""

import os
import signal

import worker


def kill(*_, **__):
    os.kill(os.getpid(), signal.SIGKILL)


worker.finish = kill
worker.main()
