"""Passes what scripts say with `redis.log` to the server's log."""

import logging
from typing import Final

from rafter_core.log_event import LogEvent

logger = logging.getLogger(f"rafter.{__name__}")

_LEVELS: Final = (logging.DEBUG, logging.DEBUG, logging.INFO, logging.WARNING)
"""The logging levels for the numbers that redis.log takes."""


def log_script(level: int, text: bytes, **fields: object) -> None:
    """Write a line of `redis.log`."""
    line = text.decode("utf-8", "replace")
    logger.log(_LEVELS[level], LogEvent("script says", **fields, text=line))
