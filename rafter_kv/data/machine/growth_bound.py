"""An upper bound of the memory that commands add beyond the estimate of `growth`.

The estimate refuses commands, so it must not be much too high. The bound refuses nothing: if it
does not fit into the free memory, the leader runs the batch in an overlay, and measures.

The replies to logged reads have a bound too, since every replica builds and keeps them.
"""

from collections.abc import Sequence
from typing import Final

from rafter_kv.costs import CHECKS_PER_PAGE, Incremental, ends_page
from rafter_kv.data.command_spec import Access, Stores, Trait
from rafter_kv.data.commands.arguments import parse_integer
from rafter_kv.data.commands.newer_payloads import RESTORING
from rafter_kv.data.commands.sort import stores_lookups
from rafter_kv.data.commands.stream_reading import ReadRequest
from rafter_kv.data.commands.table import DATA_COMMANDS, names_with
from rafter_kv.data.machine.effects import EFFECTS
from rafter_kv.data.machine.growth import (
    COPYING,
    EXPANDING,
    UNLIMITED,
    expanded_bytes,
    take_destination,
)
from rafter_kv.data.rdb.inflation import glance_at
from rafter_kv.data.script_requests import RUN
from rafter_kv.data.state.databases import Databases, count_names, split_database
from rafter_kv.data.state.string_limit import STRING_BYTES_MAX
from rafter_kv.data.values.consumer_group import PENDING_BYTES, QUEUED_BYTES
from rafter_kv.data.values.stream import Stream
from rafter_kv.results import Arguments, CommandError

MAY_EXPAND: Final = COPYING | EXPANDING | frozenset((b"PFMERGE", b"XREADGROUP"))
"""Commands that can add far more than their own size."""
MAY_MULTIPLY: Final = frozenset(
    name for name, spec in DATA_COMMANDS.items() if spec.is_write and spec.multiplies is not None
)
"""Commands that can do so with some arguments only: see `may_expand`."""
SMALL_BYTES: Final = 64 << 10
"""Growth up to this is like that of a plain write: it is neither measured nor reserved."""

_VALUE_READS: Final = frozenset(
    name
    for name, spec in DATA_COMMANDS.items()
    if "fast" in spec.flags
    and spec.group in ("string", "hash")
    and (not spec.is_write or Trait.DROPPABLE_REPLY in spec.traits)
    and spec.access is not Access.METADATA
)
"""They return one value for each key or field."""
_RANDOM_READS: Final = frozenset(name for name in DATA_COMMANDS if name[1:5] == b"RAND")
"""With a negative count, they repeat members."""
MAY_REPLY_MUCH: Final = (
    _VALUE_READS
    | names_with(Trait.DROPPABLE_REPLY)
    | {
        name
        for name, spec in DATA_COMMANDS.items()
        if not (spec.is_write or "fast" in spec.flags or spec.group == "scripting")
    }
)
"""Commands that can return much data without removing it."""
SMALL_REPLY_BYTES: Final = 4 << 20
"""The replies to the logged commands of a batch may always be this large."""
_FEW_READS: Final = 8

_MEMBER_BYTES: Final = 200
"""The overhead of a member in a collection that is too small to be compact."""
_LOOSE_BYTES_MAX: Final = 2048 * _MEMBER_BYTES
_FOLLOWED: Final = MAY_EXPAND | MAY_MULTIPLY | MAY_REPLY_MUCH
_FOLLOWED_MAX: Final = 8192
_LOOSE_GROWTH: Final = 64
_CONVERSION_GROWTH: Final = 4
"""From the most compact type to the least: a set that is stored as a sorted set."""
_PRINTING_GROWTH: Final = 3
"""A match takes 2 bytes or more, and printing makes JSON up to 5 times as long, as for 1e15."""
_RENAMING: Final = names_with(Trait.RENAMES)
_LIST_MOVES: Final = names_with(Trait.LIST_MOVE)


def _multiplies(command: Arguments) -> bool:
    multiplies = DATA_COMMANDS[command[0]].multiplies
    return multiplies is not None and multiplies(command)


def may_expand(command: Arguments) -> bool:
    """Return whether a command can add far more than its own size."""
    return command[0] in MAY_EXPAND or (command[0] in MAY_MULTIPLY and _multiplies(command))


class GrowthBound:
    """Follows the largest possible sizes of keys through commands, without executing them."""

    def __init__(self, databases: Databases) -> None:
        self._databases = databases
        self.total_bytes = 0
        self.has_sources = False
        """Whether a bound depends on the sizes of keys, by more than those of a few."""
        self.reply_bytes = self._reads = 0
        self._follows_script = False
        # By key name, in any database: what commands may have added.
        self._added: dict[bytes, int] = {}

    def add_all(self, commands: Sequence[Arguments]) -> Incremental[None]:
        """Account for the commands of a batch. Of many plain ones, only the names are looked at."""
        counts: dict[bytes, int] = {}
        if len(commands) > _FOLLOWED_MAX:
            counts = yield from count_names(commands)
        if not (counts and _FOLLOWED.isdisjoint(counts)):
            for at, command in enumerate(commands):
                self.add(command)
                if ends_page(at):
                    yield CHECKS_PER_PAGE
            return
        for name, count in counts.items():
            spec = DATA_COMMANDS.get(name)
            self.total_bytes += 0 if spec is None else count * spec.added_bytes
        self._follows_script = True  # any key may have grown

    def add(self, marked: Arguments) -> None:
        """Account for the next command."""
        command = split_database(marked)[1]
        name = command[0]
        spec = DATA_COMMANDS.get(name)
        if name in MAY_REPLY_MUCH:
            self.reply_bytes = min(self.reply_bytes + self._replied(command), UNLIMITED)
        if spec is None or not spec.is_write:
            self._follows_script = self._follows_script or name in (RUN, EFFECTS)
            return
        keys = spec.keys(command)
        try:
            if may_expand(command):
                self._expand(command, keys)
            elif name in _RENAMING or name in _LIST_MOVES:
                self._added[keys[1]] = max(self._added.get(keys[1], 0), self._size(keys[0]))
            elif keys:
                size_bytes = _MEMBER_BYTES * len(command)
                for word in command:
                    size_bytes += len(word)
                for key in keys:
                    self._added[key] = self._added.get(key, 0) + size_bytes
        except CommandError:
            return  # it will fail
        self.total_bytes += spec.added_bytes

    def _replied(self, command: Arguments) -> int:
        name = command[0]
        spec = DATA_COMMANDS[name]
        if spec.reply_bytes_max is not None:
            return spec.reply_bytes_max
        if spec.is_keyless:
            return self._converted(sum([each.used_bytes for each in self._databases.used()]))
        if spec.patterns(command) or _multiplies(command):
            return UNLIMITED
        keys, size_bytes = spec.keys(command), 0
        repeats = len(command) - 2 if name == b"HMGET" else 1
        self._reads += repeats * len(keys)
        for key in keys:
            key_bytes = self._source(key) if self._reads > _FEW_READS else self._size(key)
            is_value = name in _VALUE_READS
            size_bytes += (
                min(key_bytes, STRING_BYTES_MAX) if is_value else self._converted(key_bytes)
            )
        if name in _RANDOM_READS and len(command) > 2:
            repeats = max(1, -(parse_integer(command[2]) or 0))
        return repeats * size_bytes

    def _expand(self, command: Arguments, keys: list[bytes]) -> None:
        name = command[0]
        if name in RESTORING:
            inflation = glance_at(command[3])
            self._store(keys[0], inflation.memory_bytes_max)
            self.total_bytes += inflation.memory_bytes_max - inflation.size_bytes
        elif name in EXPANDING:  # strings, whose estimate is exact
            self._store(keys[0], expanded_bytes(command))
        elif name in MAY_MULTIPLY:
            each_bytes = _PRINTING_GROWTH * sum(map(len, command))
            size_bytes = self._source(keys[0]) * each_bytes if len(keys) == 1 else UNLIMITED
            for key in keys:
                self._added[key] = min(self._added.get(key, 0) + size_bytes, UNLIMITED)
            self.total_bytes += min(size_bytes, UNLIMITED)
        elif name == b"PFMERGE":
            self._store(keys[0], DATA_COMMANDS[name].added_bytes)
        elif name == b"XREADGROUP":
            request = ReadRequest(command)
            for key in [] if request.is_noack else keys:
                size_bytes = request.count * (PENDING_BYTES + QUEUED_BYTES) or self._converted(
                    self._source(key)
                )
                self._added[key] = self._added.get(key, 0) + size_bytes
                self.total_bytes += size_bytes
        elif len(keys) > 1:
            destination = take_destination(name, keys)
            size_bytes = self._stored(command, [self._source(key) for key in dict.fromkeys(keys)])
            self._store(destination, size_bytes)
            self.total_bytes += size_bytes

    def _stored(self, command: Arguments, sizes: list[int]) -> int:
        stores = DATA_COMMANDS[command[0]].stores
        if stores_lookups(command):
            return UNLIMITED
        if stores is Stores.LARGEST:
            return max(sizes)
        if stores is Stores.UNION:
            return self._converted(sum(sizes))
        return self._converted(min(sizes) if stores is Stores.INTERSECTION else sizes[0])

    def _converted(self, size_bytes: int) -> int:
        """Return the most memory that members of this size take in another value."""
        loose_bytes = min(_LOOSE_GROWTH * size_bytes, _LOOSE_BYTES_MAX)
        return min(_CONVERSION_GROWTH * size_bytes + loose_bytes, UNLIMITED)

    def _store(self, key: bytes, size_bytes: int) -> None:
        self._added[key] = max(self._added.get(key, 0), size_bytes)

    def _source(self, key: bytes) -> int:
        self.has_sources = True
        return UNLIMITED if self._follows_script else self._size(key)

    def _size(self, key: bytes) -> int:
        size_bytes = 0
        for keyspace in self._databases.used():
            value = keyspace.table.get_object(key)
            if isinstance(value, Stream):  # its memory is that of compressed entries
                size_bytes = max(size_bytes, value.size_bytes)
            size_bytes = max(size_bytes, keyspace.table.bytes_of(key))
        return min(size_bytes + self._added.get(key, 0), UNLIMITED)
