"""The size of a test run: full for `make test-all`, and quick otherwise."""

import os
from collections.abc import Iterable
from typing import TypeVar

import pytest

Size = TypeVar("Size")

IS_FULL = os.environ.get("RAFTER_TEST_ALL") == "1"


def scaled(quick: Size, full: Size) -> Size:
    """Choose the seeds, rounds or data size of a test. Its assertions must hold for both."""
    return full if IS_FULL else quick


def first_in_ci(cases: Iterable[object]) -> list[object]:
    """Return the parameters of a test that repeats a campaign: all but the first are long."""
    first, *others = cases
    return [first, *(pytest.param(case, marks=pytest.mark.long) for case in others)]
