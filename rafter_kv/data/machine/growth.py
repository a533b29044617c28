"""Estimates the memory that the short commands of a batch add, before the leader proposes it.

The estimate is not part of the state machine, so it may change without affecting how logs replay.
Where it may be too low, see `data.machine.growth_bound` and `StoreBudget`.
"""

from typing import Final

from rafter_kv.data.command_spec import Access, Stores, Trait
from rafter_kv.data.commands.arguments import parse_integer
from rafter_kv.data.commands.table import DATA_COMMANDS, names_with
from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.keyspace import VALUE_BYTES_MAX
from rafter_kv.data.state.string_limit import STRING_BYTES_MAX
from rafter_kv.results import OUT_OF_MEMORY, Arguments, CommandError

GROWTH_BYTES_MAX: Final = 1 << 30
"""Once a batch has added this much, its further commands may add only _SMALL_BYTES each."""
UNLIMITED: Final = 1 << 60
_SMALL_BYTES: Final = 4 << 10
_TINY_BYTES: Final = 256
"""Like any plain write, a command may add this and its own size without free memory."""
_MEMBER_BYTES: Final = 64
_SELECTED_MEMBER_BYTES: Final = 1024

_TOO_MUCH: Final = (
    "-ERR commands sent together would add more than 1 GiB of data; send fewer at a time"
)

COPYING: Final = frozenset(name for name, spec in DATA_COMMANDS.items() if spec.stores is not None)
EXPANDING: Final = frozenset(
    name for name, spec in DATA_COMMANDS.items() if spec.expands_to is not None
)
_DELETING: Final = names_with(Trait.DELETES)
_RENAMING: Final = names_with(Trait.RENAMES)
_MOVING: Final = names_with(Trait.TAKES_VALUE | Trait.MULTI_POP | Trait.RENAMES)


def expanded_bytes(command: Arguments) -> int:
    """Return the size to which one of EXPANDING may bring its key. Raises CommandError."""
    spec = DATA_COMMANDS[command[0]]
    length = 0 if spec.expands_to is None else max(0, spec.expands_to(command))
    is_rejected = length > STRING_BYTES_MAX and spec.group in ("string", "bitmap")
    return 0 if is_rejected else length


def take_destination(name: bytes, keys: list[bytes]) -> bytes:
    """Remove the destination from the two or more keys of one of COPYING, and return it."""
    return keys.pop(-1 if DATA_COMMANDS[name].access is Access.READ_FIRST else 0)


class Allowance:
    """The memory that a batch may add, and what it is expected to take of that."""

    def __init__(self, free_bytes: int = UNLIMITED, earlier_batches: int = 0) -> None:
        self.free_bytes = free_bytes
        self.unknown_bytes = free_bytes // ((earlier_batches + 1) * (earlier_batches + 2))
        """For results of unknown size. The shares of all pending batches add up to less than 1."""
        self.taken_bytes = 0


class Growth:
    """Follows the sizes of keys through commands, without executing them."""

    def __init__(self, databases: Databases, now_ms: int) -> None:
        self._databases = databases
        self._now_ms = now_ms
        self.total_bytes = 0
        self.free_bytes = UNLIMITED
        """A command that would add more to the batch is refused."""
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
        if name in EXPANDING:
            self._grow(database, command[1], expanded_bytes(command), command)
            return
        spec = DATA_COMMANDS.get(name)
        keys = spec.keys(command) if spec is not None and spec.is_write else []
        if name in COPYING:
            if len(keys) > 1:
                target = take_destination(name, keys)
                self._grow(database, target, self._copied_bytes(command, keys), command)
                if name == b"COPY" and len(command) > 4:  # to another database
                    self._counted[database, target] = (0, 0)
        elif name in _DELETING:
            for key in keys:
                self.total_bytes -= self._counted.pop((database, key), (0, 0))[1]
        elif keys:
            share = sum([len(word) + _MEMBER_BYTES for word in command[2:]]) // len(keys)
            for key in keys:
                self._sizes[key] = self._size(key) + share
                if name in _MOVING:
                    self._counted[database, key] = (0, 0)
            if name in _RENAMING:
                self._sizes[keys[1]] = max(self._size(keys[0]), self._size(keys[1]))

    def _size(self, key: bytes) -> int:
        if key in self._sizes:
            return self._sizes[key]
        return max([each.bytes_of(key, self._now_ms) or 0 for each in self._databases.used()])

    def _grow(self, database: int, key: bytes, size_bytes: int, command: Arguments) -> None:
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
        self._sizes[key] = max(size_bytes, self._size(key))

    def _copied_bytes(self, command: Arguments, sources: list[bytes]) -> int:
        stores = DATA_COMMANDS[command[0]].stores
        sizes = [self._size(key) for key in dict.fromkeys(sources)]
        if stores is Stores.UNION:
            return sum(sizes)
        if stores is Stores.LARGEST:
            return max(sizes)
        # The others often store a small part of a large value, so they do not count all of it.
        size_bytes = min(min(sizes) if stores is Stores.INTERSECTION else sizes[0], VALUE_BYTES_MAX)
        count = _selected_count(command)
        return min(size_bytes, count * _SELECTED_MEMBER_BYTES) if count > 0 else size_bytes


def _selected_count(command: Arguments) -> int:
    """Return how many members a command stores at most; 0 or less if it does not say."""
    words = [word.upper() for word in command[2:]]
    for option, distance in ((b"LIMIT", 2), (b"COUNT", 1)):
        if option in words[:-distance]:
            return parse_integer(words[words.index(option) + distance]) or 0
    if command[0] == b"ZRANGESTORE" and b"BYSCORE" not in words:
        first, last = parse_integer(command[3]), parse_integer(command[4])
        if first is not None and last is not None and (first < 0) == (last < 0):
            return last - first + 1
    return 0
