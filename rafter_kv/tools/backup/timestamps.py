"""Timestamps as people write and read them."""

from __future__ import annotations

import re
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

import click

_UNIX_TIME: Final = re.compile(r"\d{9,}(\.\d+)?")
"""Seconds. Eight digits are a date in ISO 8601."""
_SECOND: Final = re.compile(r":\d\d:\d\d UTC")


if TYPE_CHECKING:
    _TimestampType = click.ParamType[int]
else:  # older versions of click have no type parameter here
    _TimestampType = click.ParamType


class Timestamp(_TimestampType):
    """A timestamp in Unix milliseconds, from ISO 8601, a Unix time, or as this module prints it.

    Without an offset it is local.
    """

    name = "TIME"

    def convert(
        self, value: object, param: click.Parameter | None, ctx: click.Context | None
    ) -> int:
        if isinstance(value, int):
            return value
        text = str(value).strip()
        try:
            if _UNIX_TIME.fullmatch(text):
                # This refuses years after 9999, which milliseconds would be.
                return round(datetime.fromtimestamp(float(text), UTC).timestamp() * 1000)
            if text.endswith(" UTC"):
                # `timestamp_text` drops the milliseconds, so its text stands for the whole second.
                text = text.removesuffix(" UTC") + (".999Z" if _SECOND.search(text) else "Z")
            # Without an offset, `timestamp` assumes local time.
            return round(datetime.fromisoformat(text).timestamp() * 1000)
        except (ValueError, OverflowError, OSError):
            self.fail(
                f"{text!r} is not a valid time: use 2026-12-20T14:30:00 (local time), "
                "2026-12-20T14:30:00Z, 2026-12-20T15:30:00+01:00, or a Unix time in seconds, "
                "such as 1797777000.250",
                param,
                ctx,
            )


def timestamp_text(moment_ms: int) -> str:
    """Return a timestamp for people."""
    return datetime.fromtimestamp(moment_ms / 1000, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")


def exact_text(moment_ms: int) -> str:
    """Return a time with its milliseconds, which identifies one restore point."""
    return timestamp_text(moment_ms).replace(" UTC", f".{moment_ms % 1000:03} UTC")
