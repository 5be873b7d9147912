import importlib
import sys

import pytest


def import_framework(name):
    """Imports an agent framework. A missing framework fails the test, unless this Python is too old for it."""
    if sys.version_info < (3, 11):
        pytest.skip("the frameworks need Python 3.11", allow_module_level=True)
    return importlib.import_module(name)
