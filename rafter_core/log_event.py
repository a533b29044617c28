"""Log events: a constant name and facts, as one value for a logger of the standard library.

    logger.info(LogEvent("leader changed", group=3, leader=2, term=5))

Plain logging shows `leader changed group=3 leader=2 term=5`. A handler that writes fields finds
them in `record.msg`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping

_UNQUOTED = re.compile(r"[^\s\"=\\\x00-\x1f\x7f]+")


class LogEvent:
    """An event with a constant name and variable fields.

    The text is formatted lazily, so an event below the logger's level costs only this object. A
    fact is any printable value, such as a number, a path or an error.
    """

    __slots__ = ("facts", "name")

    def __init__(self, name: str, /, **facts: object) -> None:
        self.name = name
        self.facts = facts

    def __str__(self) -> str:
        return f"{self.name} {logfmt(self.facts)}" if self.facts else self.name


def logfmt(fields: Mapping[str, object]) -> str:
    """Return `name=value` for each field, with spaces between; no value can forge a field."""
    return " ".join(f"{name}={_logfmt_value(value)}" for name, value in fields.items())


def json_text(value: object) -> str:
    """Return a value as JSON in one line, without characters that a terminal obeys."""
    text = json.dumps(value, ensure_ascii=False, default=str, separators=(",", ":"))
    # json.dumps does not escape control characters from U+007F on, and terminals obey some of them.
    return text if text.isprintable() else json.dumps(value, default=str, separators=(",", ":"))


def _logfmt_value(value: object) -> str:
    text = str(value)
    return text if _UNQUOTED.fullmatch(text) and text.isprintable() else json_text(text)
