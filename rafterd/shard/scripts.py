"""Connects a group's scripts to its slots, to Pub/Sub and to the log."""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import partial
from typing import Final

from rafter_core.log_event import LogEvent
from rafter_kv.data.legacy.interface import ScriptEngine
from rafter_kv.data.lua_runtime.runtime import prepare_interpreter
from rafter_kv.slots import owned_slots

logger = logging.getLogger(f"rafter.{__name__}")

_LEVELS: Final = (logging.DEBUG, logging.DEBUG, logging.INFO, logging.WARNING)
"""The logging levels for the numbers that redis.log takes."""


def connect_scripts(
    scripts: ScriptEngine, group: int, groups: int, publish: Callable[[bytes, bytes], None]
) -> None:
    """Set up scripting for one group. `publish` takes a channel and a message."""
    prepare_interpreter()
    scripts.owns_slot = owned_slots(group, groups)
    scripts.publish = publish
    scripts.log = partial(log_script, group=group)


def log_script(level: int, text: bytes, **fields: object) -> None:
    """Write a line of `redis.log`."""
    line = text.decode("utf-8", "replace")
    logger.log(_LEVELS[level], LogEvent("script says", **fields, text=line))
