"""The size of a test run: full for `make test-all`, and quick otherwise."""

import os
from typing import TypeVar

Size = TypeVar("Size")

IS_FULL = os.environ.get("RAFTER_TEST_ALL") == "1"


def scaled(quick: Size, full: Size) -> Size:
    """Choose the seeds, rounds or data size of a test. Its assertions must hold for both."""
    return full if IS_FULL else quick
