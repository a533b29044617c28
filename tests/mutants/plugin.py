"""A plugin of pytest, `-p tests.mutants.plugin`: tests run with one mutant's bug in the product.

The environment variable RAFTER_MUTANT has its name; empty, nothing is changed.
"""

from __future__ import annotations

import contextlib
import os

from tests.mutants.patching import changed

_stack = contextlib.ExitStack()


def pytest_configure() -> None:
    """Put the bug in."""
    # These import support modules, which conftest.py must first register for assertion rewriting.
    from tests.mutants.judging import VARIABLE
    from tests.mutants.registry import MUTANTS

    name = os.environ.get(VARIABLE)
    if name:
        _stack.enter_context(changed(MUTANTS[name].changes))


def pytest_unconfigure() -> None:
    """Take it out again."""
    _stack.close()
