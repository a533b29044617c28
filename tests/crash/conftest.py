"""What all tests of crashes need."""

from __future__ import annotations

import logging
from collections.abc import Iterator

import pytest


@pytest.fixture(autouse=True)
def silence() -> Iterator[None]:
    """Suppress the logs of thousands of recoveries for the duration of a test."""
    logger = logging.getLogger("rafter")
    level = logger.level
    logger.setLevel(logging.CRITICAL + 1)
    yield
    logger.setLevel(level)
