"""The limit for commands whose output is the product of two inputs.

A few kilobytes of arguments could otherwise ask every replica for terabytes, again at each replay.
"""

from typing import Final

from rafter_kv.results import CommandError

EXPANDED_BYTES_MAX: Final = 4 << 30
"""Part of the state machine: lowering it changes how existing logs replay."""


def check_expansion(size_bytes: int) -> None:
    """Raise CommandError if a command's output would be too large. Call it before any change."""
    if size_bytes > EXPANDED_BYTES_MAX:
        raise CommandError(
            "-ERR the result would exceed 4 GiB; split the command into smaller ones"
        )
