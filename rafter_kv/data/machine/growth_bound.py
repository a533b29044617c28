"""An upper bound of the memory that commands add beyond the estimate of `growth`.

The estimate refuses commands, so it must not be much too high. The bound refuses nothing: if it
does not fit into the free memory, the leader runs the batch in an overlay, and measures.

The replies to logged reads have a bound too, since every replica builds and keeps them.
"""

from collections.abc import Sequence
from typing import Final

from rafter_core.slices import Incremental
from rafter_kv.costs import CHECKS_PER_PAGE, ends_page
from rafter_kv.data.command_spec import Access, Trait
from rafter_kv.data.commands.table import DATA_COMMANDS, names_with
from rafter_kv.data.growth_rules import (
    MEMBER_BYTES_MAX,
    UNLIMITED,
    Bound,
    Multiplies,
    PicksEntries,
    converted_bytes_max,
)
from rafter_kv.data.machine.effects import EFFECTS
from rafter_kv.data.machine.growth import destination_first
from rafter_kv.data.script_requests import RUN
from rafter_kv.data.state.databases import Databases, count_names, split_database
from rafter_kv.data.state.string_limit import STRING_BYTES_MAX
from rafter_kv.data.values.collection import Value
from rafter_kv.data.values.stream import ENTRY_BYTES, Stream
from rafter_kv.results import Arguments, CommandError

_RULES: Final = {
    name: spec.growth
    for name, spec in DATA_COMMANDS.items()
    if spec.is_write and spec.growth is not None
}
MAY_EXPAND: Final = frozenset(name for name, rule in _RULES.items() if rule.always_expands)
"""Commands that can add far more than their own size."""
MAY_MULTIPLY: Final = frozenset(
    name for name, rule in _RULES.items() if isinstance(rule, Multiplies)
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

_FOLLOWED: Final = MAY_EXPAND | MAY_MULTIPLY | MAY_REPLY_MUCH
_FOLLOWED_MAX: Final = 8192
_RENAMING: Final = names_with(Trait.RENAMES)
_LIST_MOVES: Final = names_with(Trait.LIST_MOVE)


def may_expand(command: Arguments) -> bool:
    """Return whether a command can add far more than its own size."""
    rule = _RULES.get(command[0])
    return rule is not None and rule.expands(command)


class GrowthBound(Bound):
    """Follows the largest possible sizes of keys through commands, without executing them."""

    def __init__(self, databases: Databases) -> None:
        super().__init__()
        self._databases = databases
        self.has_sources = False
        """Whether a bound depends on the sizes of keys, by more than those of a few."""
        self.reply_bytes = self._reads = 0
        self._follows_script = False
        # By key name, in any database: what commands may have added.
        self._added: dict[bytes, int] = {}
        self._replaced: set[bytes] = set()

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
            if name in _RULES:
                self.total_bytes += count * _RULES[name].overhead_bytes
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
        rule, keys = spec.growth, destination_first(spec, command)
        if rule is not None and rule.expands(command):
            try:
                rule.bound(self, command, keys)
            except CommandError:
                return  # it will fail
        elif name in _RENAMING or name in _LIST_MOVES:
            self.store(keys[1], self._size(keys[0]))
        elif keys:
            size_bytes = MEMBER_BYTES_MAX * len(command)
            for word in command:
                size_bytes += len(word)
            for key in keys:
                self.extend(key, size_bytes)
        if rule is not None:
            self.total_bytes += rule.overhead_bytes

    def _replied(self, command: Arguments) -> int:
        name = command[0]
        spec = DATA_COMMANDS[name]
        if spec.reply_bytes_max is not None:
            return spec.reply_bytes_max
        if spec.is_keyless:
            return converted_bytes_max(sum([each.used_bytes for each in self._databases.used()]))
        repeats = 1 if spec.growth is None else spec.growth.reply_repeats(command)
        if repeats is None or spec.patterns(command):
            return UNLIMITED
        keys, size_bytes, is_value = spec.keys(command), 0, name in _VALUE_READS
        self._reads += repeats * len(keys) if is_value else len(keys)
        for key in keys:
            key_bytes = self.source_bytes(key) if self._reads > _FEW_READS else self._size(key)
            if isinstance(spec.growth, PicksEntries) and key_bytes < UNLIMITED:
                count = len(command) - spec.growth.first
                key_bytes = min(key_bytes, count * self._entry_bytes_max(key))
            size_bytes += (
                min(key_bytes, STRING_BYTES_MAX) if is_value else converted_bytes_max(key_bytes)
            )
        return repeats * size_bytes

    def stored_values(self, key: bytes) -> list[Value]:
        values = [keyspace.table.get(key) for keyspace in self._databases.used()]
        return [value for value in values if value is not None]

    def may_be_replaced(self, key: bytes) -> bool:
        self.has_sources = True
        return self._follows_script or key in self._replaced

    def store(self, key: bytes, size_bytes: int) -> None:
        self._replaced.add(key)
        self._added[key] = max(self._added.get(key, 0), size_bytes)

    def extend(self, key: bytes, size_bytes: int) -> None:
        self._added[key] = self._added.get(key, 0) + size_bytes

    def source_bytes(self, key: bytes) -> int:
        self.has_sources = True
        return UNLIMITED if self._follows_script else self._size(key)

    def _entry_bytes_max(self, key: bytes) -> int:
        size_bytes = 0
        for keyspace in self._databases.used():
            value = keyspace.table.get_object(key)
            if isinstance(value, Stream):
                size_bytes = max(size_bytes, value.entries.chunk_bytes_max)
        return ENTRY_BYTES + size_bytes + self._added.get(key, 0)

    def _size(self, key: bytes) -> int:
        return min(self.stored_bytes(key) + self._added.get(key, 0), UNLIMITED)

    def stored_bytes(self, key: bytes) -> int:
        size_bytes = 0
        for keyspace in self._databases.used():
            value = keyspace.table.get_object(key)
            if isinstance(value, Stream):  # its memory is that of compressed entries
                size_bytes = max(size_bytes, value.size_bytes)
            size_bytes = max(size_bytes, keyspace.table.bytes_of(key))
        return size_bytes
