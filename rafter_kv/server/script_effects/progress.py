"""Tells a script that works through existing data from one that may never end.

A script makes progress when it finds data under a key that it has not used before, or removes data
from a key that it has not otherwise written to. The data from before the script is finite, so an
endless loop stops making progress, whatever it calls. Adding data is no progress.
"""

from typing import Final

from rafter_kv.data.command_spec import CommandSpec, Trait
from rafter_kv.data.commands.table import names_with
from rafter_kv.results import TYPE_NONE, Result

_MOVES: Final = names_with(Trait.LIST_MOVE | Trait.RENAMES) | {b"SMOVE"}
"""They remove data from their first key, and write to their second."""
_REMOVALS: Final = names_with(Trait.NO_OP_IF_ZERO | Trait.MULTI_POP | Trait.REMOVES) - _MOVES
_EXPIRATIONS: Final = names_with(Trait.SETS_LIFETIME)
_LIFETIMES: Final = names_with(Trait.READS_LIFETIME)
_NO_KEY: Final = -2
KEYS_MAX: Final = 1 << 21
"""A script that has used more keys makes no more progress."""
_MANY_VALUES: Final = 1024
_TABLES: Final = 64
"""One table of millions of keys would take long to grow."""


class Progress:
    """Follows the commands of one run."""

    __slots__ = ("_count", "_found", "_tables", "_unnoted")

    def __init__(self) -> None:
        self._unnoted = 32  # most scripts end before, and need no tables
        self._count = 0
        self._found = 0
        # Whether the script has written to a key, by the hash of the key.
        self._tables: list[dict[int, bool]] = []

    def take(self) -> int:
        """Return the number of values that the script has found or removed since the last call."""
        found, self._found = self._found, 0
        return found

    def note(self, spec: CommandSpec, keys: list[bytes], result: Result) -> None:
        """Take in a command that was executed."""
        count = len(result) if isinstance(result, list) else 1
        if self._unnoted and count < _MANY_VALUES:
            self._unnoted -= 1
            return
        if not self._tables:
            self._tables = [{} for _ in range(_TABLES)]
        if self._count > KEYS_MAX or not keys:
            return
        name = spec.name
        if name in _MOVES:
            self._use(keys[1], True)
            keys = keys[:1]
        is_removal = name in _REMOVALS or name in _MOVES
        is_writing = spec.is_write and not is_removal and name not in _EXPIRATIONS
        is_progress = not is_writing
        for key in keys:
            was_written = self._use(key, is_writing)
            if was_written or (was_written is not None and not is_removal):
                is_progress = False
        if is_progress and _has_data(name, result):
            self._found += count

    def _use(self, key: bytes, is_writing: bool) -> bool | None:
        """Record the use of a key; return whether it was written to before, or None if unused."""
        number = hash(key)
        table = self._tables[number & (_TABLES - 1)]
        was_written = table.get(number)
        if was_written is None:
            self._count += 1
        table[number] = is_writing or bool(was_written)
        return was_written


def _has_data(name: bytes, result: Result) -> bool:
    """Return whether a result shows that its key existed."""
    if isinstance(result, int):
        return result != _NO_KEY if name in _LIFETIMES else result > 0
    if isinstance(result, list):
        # Texts are marks, and SCAN has a cursor even for a missing key.
        values = result[1:2] if name.endswith(b"SCAN") else result[:8]
        return any(not isinstance(each, str) and _has_data(b"", each) for each in values)
    if isinstance(result, str):
        return result.startswith("+") and result != TYPE_NONE
    return bool(result)
