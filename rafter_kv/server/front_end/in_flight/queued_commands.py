"""The commands that a client has queued since MULTI."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

COMMANDS_ASSURED: Final = 1 << 16
"""So many are accepted whatever memory is free, and no more below feature level 4."""
EXECUTION_BYTES: Final = 512
"""The memory that each command needs during EXEC, besides its arguments."""
_ARGUMENT_BYTES: Final = 48
"""The memory overhead per argument."""
_CHECKED_EVERY: Final = 4096


class QueuedCommands:
    """Commands with canonical names, to be executed by EXEC.

    `spare_bytes` returns the memory that EXEC may use; without it, the number of commands is fixed.
    Once one was refused, all are: see `refuse`.
    """

    __slots__ = (
        "_bytes_max",
        "_commands_max",
        "_spare_bytes",
        "commands",
        "is_refused",
        "needs_check",
        "size_bytes",
        "small_count",
    )

    def __init__(self, bytes_max: int, spare_bytes: Callable[[], int] | None = None) -> None:
        self._commands_max = COMMANDS_ASSURED
        self._spare_bytes = spare_bytes
        self._bytes_max = bytes_max
        self.commands: list[list[bytes]] = []
        self.size_bytes = 0
        self.is_refused = False
        self.needs_check = False
        """Whether the user's permissions have changed since MULTI."""
        self.small_count = -1
        """The number of commands at which `is_small` last held, which saves a second pass."""

    def add(self, command: list[bytes]) -> str | None:
        """Queue a command, or return why there is no space for it."""
        size_bytes = _ARGUMENT_BYTES * len(command)
        for argument in command:
            size_bytes += len(argument)
        count = len(self.commands)
        if count >= self._commands_max:
            if self._spare_bytes is None:
                return f"-ERR transaction exceeds the limit of {count} commands"
            self._commands_max = min(self._spare_bytes() // EXECUTION_BYTES, count + _CHECKED_EVERY)
            if count >= self._commands_max:
                return f"-OOM the node has no memory for a transaction of over {count} commands"
        if self.size_bytes + size_bytes > self._bytes_max:
            return f"-ERR transaction exceeds the limit of {self._bytes_max} bytes"
        self.commands.append(command)
        self.size_bytes += size_bytes
        return None

    def refuse(self) -> None:
        """Execute nothing of the transaction; its commands are freed."""
        self.is_refused = True
        self.commands.clear()
        self.size_bytes = 0
