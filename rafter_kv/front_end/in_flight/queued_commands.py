"""The commands that a client has queued since MULTI."""

from __future__ import annotations

from typing import Final

COMMANDS_MAX: Final = 500_000
"""Commands of one transaction. Their results are delivered in one step."""
COMMANDS_MAX_BELOW_LEVEL_4: Final = 1 << 16
_ARGUMENT_BYTES: Final = 48
"""The memory overhead per argument."""


class QueuedCommands:
    """Commands with canonical names, to be executed by EXEC.

    Once one was refused, all are: see `refuse`.
    """

    __slots__ = (
        "_bytes_max",
        "_commands_max",
        "commands",
        "is_refused",
        "needs_check",
        "size_bytes",
        "small_count",
    )

    def __init__(self, bytes_max: int, commands_max: int = COMMANDS_MAX) -> None:
        self._commands_max = commands_max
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
        if len(self.commands) >= self._commands_max:
            return f"-ERR transaction exceeds the limit of {self._commands_max} commands"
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
