"""Collects what a leader needs to adopt an overlay: see `rafter_kv.data.machine.evaluated_entry`.

Adoption is for small entries of ordinary commands. Anything else ends it.
"""

from __future__ import annotations

from typing import Final

from rafter_core.long_unpacking import WINDOW_BYTES
from rafter_core.sessions.batch import Batch
from rafter_kv.data.command_spec import Trait
from rafter_kv.data.commands.newer_payloads import RESTORING
from rafter_kv.data.commands.scripts import RUNNING_SCRIPTS
from rafter_kv.data.commands.table import DATA_COMMANDS, READ_OPERATIONS
from rafter_kv.data.machine.evaluated_entry import EvaluatedEntry, WrittenKey
from rafter_kv.data.machine.growth_bound import MAY_EXPAND
from rafter_kv.data.script_requests import RUN
from rafter_kv.data.state.change_log import KeyChange
from rafter_kv.data.state.databases import split_database, with_database
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.collection import Collection
from rafter_kv.results import Arguments, word_at

REPLY_BYTES_MAX: Final = WINDOW_BYTES // 2
"""Replicas keep a longer reply in another form."""
KEYS_MAX: Final = 4096

_WRITES: Final = frozenset(
    name
    for name, spec in DATA_COMMANDS.items()
    if spec.is_write
    and not (spec.is_keyless or spec.group == "scripting" or Trait.INTERNAL in spec.traits)
) - {b"COPY", b"MOVE", *RESTORING}
"""They change nothing but the values and deadlines of the keys that they name."""
_PLAIN_WRITES: Final = _WRITES - MAY_EXPAND
"""Outside of scripts, no budget of the state machine refuses them."""
_READS: Final = frozenset(
    name
    for name in READ_OPERATIONS
    if not DATA_COMMANDS[name].is_keyless and DATA_COMMANDS[name].find_patterns is None
)
"""They use only the keys that they name."""


def has_same_result(command: Arguments) -> bool:
    """Return whether a logged command has the same result in an overlay as in the state machine."""
    name = word_at(command, 0)
    return word_at(command, 2) in RUNNING_SCRIPTS if name == RUN else name in _PLAIN_WRITES


class Adoption:
    """Follows the recorded writes of one overlay."""

    __slots__ = ("_clones", "_written", "rest")

    def __init__(self) -> None:
        self._written: dict[int, dict[bytes, WrittenKey]] = {}
        self._clones: dict[bytes, Collection] = {}
        self.rest: list[Arguments] = []
        """The messages, and the changes of the script cache."""

    def note_clone(self, key: bytes, clone: Collection) -> None:
        """Take in the clone of a collection."""
        if len(self._clones) < KEYS_MAX:
            self._clones[key] = clone

    def note_write(self, database: int, name: bytes, keys: list[bytes]) -> bool:
        """Take in a recorded write; return whether adoption is still possible."""
        written = self._written.get(database)
        if written is None:
            written = self._written[database] = {}
        if name not in _WRITES or len(written) + len(keys) > KEYS_MAX:
            return False
        for key in keys:
            each = written.get(key)
            if each is None:
                each = written[key] = WrittenKey(database, key)
            each.uses += 1
        return True

    def take_values(
        self,
        entry: EvaluatedEntry,
        database: int,
        keyspace: KeySpace,
        changes: list[KeyChange],
        deferred: dict[bytes, dict[bytes, Arguments]],
    ) -> bool:
        """Add one database of the overlay to an entry; return whether that may be adopted."""
        if keyspace.seen_expiry_ms:
            return False  # a write that is not recorded may have removed what has expired
        written = self._written.get(database)
        if written is None:
            return not changes
        entry.hits += keyspace.hits
        entry.misses += keyspace.misses
        for _, key in changes:
            each = written.get(key)
            if each is None:
                return False
            each.is_changed = True
        for key, each in written.items():
            if key in deferred:
                entry.rest += [with_database(database, [*x]) for x in deferred[key].values()]
                continue
            each.value, each.deadline_ms = keyspace.table.get(key), keyspace.table.found_ms
            each.fork = self._clones.get(key)
            entry.keys.append(each)
        return True

    def may_read_later(self, batch: Batch) -> bool:
        """Return whether the reads of a batch have the same results after all writes."""
        if batch.write_positions is None:
            return True
        writes = set(batch.write_positions)
        for at, marked in enumerate(batch.commands):
            if at not in writes:
                number, command = split_database(marked)
                if command[0] not in _READS:
                    return False
                written = self._written.get(number, {})
                for key in DATA_COMMANDS[command[0]].keys(command):
                    if key in written:
                        return False
        return True
