"""Bounds what the commands of one batch store, in the same way on every replica."""

from collections.abc import Sequence
from typing import Final

from rafter_core.slices import Incremental
from rafter_kv.data.command_spec import Operation, Trait
from rafter_kv.data.commands.table import DATA_COMMANDS, names_with
from rafter_kv.data.machine.growth import COPYING, destination_first
from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.results import Arguments, LongCommand, Result, word_at

STORED_BYTES_MAX: Final = 2 << 30
"""Part of the state machine. The command that crosses it still runs."""
TOO_MUCH_STORED: Final = (
    "-ERR commands sent together have stored more than 2 GiB, so this one was not executed; "
    "send fewer at a time"
)

_FREEING: Final = names_with(Trait.DELETES) | {b"RENAME"}
"""These usually remove a temporary result again."""
_SMALL_BYTES: Final = 16 << 10


class StoreBudget:
    """Counts the net growth of the keys in which the current batch has stored results.

    The leader cannot know the size of such a result in advance (see `data.machine.growth`), so
    every replica measures it. Sizes are those of unpacked values, which depend only on their
    content.
    """

    __slots__ = ("_used_bytes",)

    def __init__(self) -> None:
        self._used_bytes = 0

    def begin(self) -> None:
        """Begin a batch."""
        self._used_bytes = 0

    def execute(
        self, operation: Operation, keyspace: KeySpace, command: Arguments, now_ms: int
    ) -> Result:
        """Execute a data command, or return TOO_MUCH_STORED. Raises CommandError."""
        name = word_at(command, 0)
        if name in COPYING:
            spec = DATA_COMMANDS[name]
            sources = destination_first(spec, command)
            if len(sources) < 2:
                return operation(keyspace, command, now_ms)
            changed = [sources.pop(0)]
            if self._used_bytes > STORED_BYTES_MAX and (
                spec.find_patterns is not None or _size([keyspace], sources, now_ms) > _SMALL_BYTES
            ):
                return TOO_MUCH_STORED
        elif self._used_bytes > 0 and name in _FREEING:
            changed = [*dict.fromkeys(command[1:])]
        else:
            return operation(keyspace, command, now_ms)
        before = _size(_reached(keyspace, name), changed, now_ms)
        result = operation(keyspace, command, now_ms)
        if isinstance(result, LongCommand):
            return LongCommand(self._finish(result, keyspace, name, changed, before, now_ms))
        self._used_bytes += _size(_reached(keyspace, name), changed, now_ms) - before
        return result

    def _finish(
        self,
        work: LongCommand,
        keyspace: KeySpace,
        name: bytes,
        changed: list[bytes],
        before: int,
        now_ms: int,
    ) -> Incremental[Result]:
        result = yield from work.executed()
        self._used_bytes += _size(_reached(keyspace, name), changed, now_ms) - before
        return result


def _reached(keyspace: KeySpace, name: bytes) -> list[KeySpace]:
    """Return the databases in which a command may write."""
    databases = keyspace.databases
    return (
        [*databases.used()] if name == b"COPY" and isinstance(databases, Databases) else [keyspace]
    )


def _size(keyspaces: list[KeySpace], keys: Sequence[bytes], now_ms: int) -> int:
    total = 0
    for keyspace in keyspaces:
        for key in keys:
            value = keyspace.look_at(key, now_ms)
            if value is not None:
                total += len(value) if isinstance(value, bytes) else value.size_bytes
    return total
