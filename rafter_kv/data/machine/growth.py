"""Estimates the memory that the short commands of a batch add, before the leader proposes it.

The estimate is not part of the state machine, so it may change without affecting how logs replay.
Commands declare their part in `data.growth_rules`. Where the estimate may be too low,
see `data.machine.growth_bound` and `StoreBudget`.
"""

from typing import Final

from rafter_kv.data.command_spec import Access, CommandSpec, Trait
from rafter_kv.data.commands.table import DATA_COMMANDS, names_with
from rafter_kv.data.growth_rules import UNLIMITED, Estimate, Stores
from rafter_kv.data.state.databases import Databases
from rafter_kv.results import OUT_OF_MEMORY, Arguments, CommandError

GROWTH_BYTES_MAX: Final = 1 << 30
"""Once a batch has added this much, its further commands may add only _SMALL_BYTES each."""
_SMALL_BYTES: Final = 4 << 10
_TINY_BYTES: Final = 256
"""Like any plain write, a command may add this and its own size without free memory."""
_MEMBER_BYTES: Final = 64

_TOO_MUCH: Final = (
    "-ERR commands sent together would add more than 1 GiB of data; send fewer at a time"
)

COPYING: Final = frozenset(
    name for name, spec in DATA_COMMANDS.items() if isinstance(spec.growth, Stores)
)
"""Part of the state machine: see `StoreBudget`."""
ESTIMATED: Final = frozenset(
    name for name, spec in DATA_COMMANDS.items() if spec.growth and spec.growth.is_estimated
)
"""The commands that the estimate may refuse."""
_DELETING: Final = names_with(Trait.DELETES)
_RENAMING: Final = names_with(Trait.RENAMES)
_MOVING: Final = names_with(Trait.TAKES_VALUE | Trait.MULTI_POP | Trait.RENAMES)


def destination_first(spec: CommandSpec, command: Arguments) -> list[bytes]:
    """Return the keys of a write, beginning with the one in which it stores, if there is one."""
    keys = spec.keys(command)
    if len(keys) > 1 and spec.access is Access.READ_FIRST:
        keys.insert(0, keys.pop())
    return keys


class Allowance:
    """The memory that a batch may add, and what it is expected to take of that."""

    def __init__(self, free_bytes: int = UNLIMITED, earlier_batches: int = 0) -> None:
        self.free_bytes = free_bytes
        self.unknown_bytes = free_bytes // ((earlier_batches + 1) * (earlier_batches + 2))
        """For results of unknown size. The shares of all pending batches add up to less than 1."""
        self.taken_bytes = 0


class Growth(Estimate):
    """Follows the sizes of keys through commands, without executing them."""

    def __init__(self, databases: Databases, now_ms: int) -> None:
        self._databases = databases
        self._now_ms = now_ms
        self.total_bytes = 0
        self.free_bytes = UNLIMITED
        """A command that would add more to the batch is refused."""
        # The command that `add` is accounting for.
        self._database = 0
        self._command: Arguments = ()
        # How large a key of this name may be, in any database.
        self._sizes: dict[bytes, int] = {}
        # By database and key: the size that is accounted for, and the part of it in the total.
        self._counted: dict[tuple[int, bytes], tuple[int, int]] = {}

    def begin_batch(self) -> None:
        """Reset the count, but remember the key sizes that earlier commands produce."""
        self.total_bytes = 0
        self._counted.clear()

    def add(self, database: int, command: Arguments) -> None:
        """Account for the next command. Raises CommandError if it has to be refused."""
        name = command[0]
        spec = DATA_COMMANDS.get(name)
        if spec is None or not spec.is_write:
            return
        rule, keys = spec.growth, destination_first(spec, command)
        self._database, self._command = database, command
        if rule is not None and rule.is_estimated:
            rule.estimate(self, command, keys)
        elif name in _DELETING:
            for key in keys:
                self.total_bytes -= self._counted.pop((database, key), (0, 0))[1]
        elif keys:
            share = sum([len(word) + _MEMBER_BYTES for word in command[2:]]) // len(keys)
            for key in keys:
                self._sizes[key] = self.likely_bytes(key) + share
                if name in _MOVING:
                    self.forget(key)
            if name in _RENAMING:
                self._sizes[keys[1]] = max(self.likely_bytes(keys[0]), self.likely_bytes(keys[1]))

    def likely_bytes(self, key: bytes) -> int:
        if key in self._sizes:
            return self._sizes[key]
        return max([each.bytes_of(key, self._now_ms) or 0 for each in self._databases.used()])

    def forget(self, key: bytes) -> None:
        self._counted[self._database, key] = (0, 0)

    def grow(self, key: bytes, size_bytes: int) -> None:
        database, command = self._database, self._command
        stored_bytes = self._databases.find(database).bytes_of(key, self._now_ms) or 0
        counted_bytes, in_total = self._counted.get((database, key), (stored_bytes, 0))
        added = size_bytes - counted_bytes
        if added <= 0:
            return
        if added > _SMALL_BYTES and self.total_bytes >= GROWTH_BYTES_MAX:
            raise CommandError(_TOO_MUCH)
        is_short = self.total_bytes + added > self.free_bytes
        if is_short and added > min(_TINY_BYTES + sum(map(len, command)), _SMALL_BYTES):
            raise CommandError(OUT_OF_MEMORY)
        self.total_bytes += added
        self._counted[database, key] = (size_bytes, in_total + added)
        self._sizes[key] = max(size_bytes, self.likely_bytes(key))
