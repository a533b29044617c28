"""What the leader has computed for an entry, so that it need not execute the writes again.

To evaluate scripts, the leader runs all writes of an entry on clones of their keys. When the entry
is committed, it *adopts* these values and results. All other replicas execute the entry, and so
does the leader unless both ways certainly lead to the same state.
"""

from __future__ import annotations

from collections.abc import Callable

from rafter_core.sessions.batch import Batch
from rafter_core.slices import STEPS_PER_SLICE
from rafter_kv.costs import Incremental
from rafter_kv.data.machine.effects import apply_writes
from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.key_changes import CHANGED
from rafter_kv.data.values.collection import Value
from rafter_kv.results import Arguments, Result


class WrittenKey:
    """A key that logged writes have named, with its value and deadline after the last one."""

    __slots__ = ("database", "deadline_ms", "fork", "is_changed", "key", "uses", "value")

    def __init__(self, database: int, key: bytes) -> None:
        self.database = database
        self.key = key
        self.value: Value | None = None
        self.deadline_ms = 0
        self.fork: Value | None = None
        """The clone that the first write met."""
        self.is_changed = False
        """Whether a command has reported a change, which WATCH and caches notice."""
        self.uses = 0


class EvaluatedEntry:
    """The outcome of `batches` at the time `now_ms`, if they are the next entry of `databases`."""

    def __init__(
        self, databases: Databases, now_ms: int, level: int, string_bytes_max: int
    ) -> None:
        self._databases = databases
        self._index = databases.first.entry
        self._now_ms = now_ms
        self._level = level
        self._string_bytes_max = string_bytes_max
        self.batches: list[Batch] = []
        self.results: list[list[Result] | None] = []
        """Those of each batch's writes; None if its session will not run it."""
        self.keys: list[WrittenKey] = []
        self.rest: list[Arguments] = []
        """The effects that `keys` lack: deferred writes, messages, changes of the script cache."""
        self.hits = self.misses = 0

    def follows(self, databases: Databases) -> bool:
        """Return whether these are still in the state that the evaluation began with."""
        return databases is self._databases and databases.first.entry == self._index

    def may_adopt(self, batches: list[Batch] | None, now_ms: int) -> bool:
        """Return whether it stands for the entry that has begun, and removed its expired keys.

        Events, feeds and migrations follow single commands, so they need the entry executed.
        """
        databases = self._databases
        return (
            batches == self.batches
            and now_ms == self._now_ms
            and databases.level == self._level
            and databases.string_bytes_max == self._string_bytes_max
            and databases.first.events is None
            and databases.migration.moving is None
        )

    def adopt(self, on_command: Callable[[Arguments], None]) -> Incremental[None]:
        """Change the databases as the entry's writes would. `on_command` is as for `replay`."""
        databases, count = self._databases, 0
        databases.first.hits += self.hits
        databases.first.misses += self.misses
        for each in self.keys:
            keyspace, key, value = databases.open(each.database), each.key, each.value
            if value is not None:
                keyspace.adopt(key, value, each.deadline_ms, value is each.fork, each.uses)
            if (value is not None or not keyspace.remove(key)) and each.is_changed:
                keyspace.note(CHANGED, key)
            count += 1
            if count == STEPS_PER_SLICE:
                yield count
                count = 0
        if self.rest:
            yield from apply_writes(databases, self.rest, self._now_ms, on_command)
