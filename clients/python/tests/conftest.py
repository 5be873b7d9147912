import gc
import os
import sys

import pytest

from forks import Forks
from servers import RUN, Approver

# The frameworks create millions of objects. Collecting them would take longer than the tests.
gc.disable()


def pytest_unconfigure():
    gc.freeze()


@pytest.fixture
def run():
    return RUN


@pytest.fixture
def approver():
    return Approver()


@pytest.fixture(scope="session")
def forks(tmp_path_factory):
    """A function that returns the forks of the interpreter that has a framework."""
    # Strands needs an older MCP package than the other frameworks.
    strands, others = (
        Forks(python, tmp_path_factory.mktemp("home")) for python in (os.environ["PYTHON_TESTS"], sys.executable)
    )
    with strands.parent, others.parent:
        yield lambda framework: strands if framework == "strands" else others
