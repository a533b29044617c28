"""Whole values that travel between groups, in the format of DUMP.

Commands such as SUNIONSTORE and SORT need the values of several groups in one place. They run in an
overlay at the coordinator, and the keys that they change go back as RESTORE or DEL.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final

from rafter_kv.data.commands.dump import EXACT_DUMP
from rafter_kv.data.lua_runtime.runtime import ScriptStopped
from rafter_kv.data.machine.effects import begin_command
from rafter_kv.data.state.key_changes import FLUSHED
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.scripts import ScriptStore
from rafter_kv.data.state.table.scratch_table import ScratchTable
from rafter_kv.data.values.collection import Value
from rafter_kv.data.values.packed_collection import PackedCollection
from rafter_kv.results import LongResult, Result, is_error
from rafter_kv.server.front_end.in_flight.transaction_lanes import TransactionLanes
from rafter_kv.server.script_effects.fiber import Fiber
from rafter_kv.server.script_effects.overlay import Base, Overlay
from rafter_kv.server.transactions.moves import restoring
from rafter_kv.server.transactions.outcomes import TOO_MANY

TOO_LARGE: Final = (
    "-ERR The values are too large to travel between groups: give the keys the same {tag}, or "
    "raise peer.frame_bytes_max; nothing was executed"
)
SMALL_COPY_BYTES: Final = 64 << 10
"""Copies up to this size are freed at once."""
_KEY_BYTES: Final = 64
_LARGEST_MAX: Final = 4
"""A shard's budget for copied values, as a multiple of one command's limit."""
_BYTES_PER_STEP: Final = 8


def copying_reads(key: bytes) -> list[list[bytes]]:
    """Return the two reads whose results `CopiedValues.add` takes."""
    return [[EXACT_DUMP, key], [b"PEXPIRETIME", key]]


class CopiedValues(Base):
    """The values that were fetched for an overlay. Its methods raise ScriptStopped at a limit."""

    def __init__(self, lanes: TransactionLanes, fiber: Fiber) -> None:
        super().__init__(ScriptStore())
        self._lanes = lanes
        self._fiber = fiber
        self._size_bytes = 0
        self._ready: dict[tuple[int, bytes], tuple[Value | None, int | None]] = {}
        self.dumps: dict[tuple[int, bytes], tuple[Result, Result]] = {}
        """By database and key."""
        self.built: dict[tuple[int, bytes], tuple[Callable[[], Value | None], int]] = {}
        """The values that came without a dump: what makes each, and its deadline or 0."""
        self.strings: dict[bytes, bytes | None] = {}
        """The strings that a SORT looks up, in its only database. None counts as absent."""
        self.missing: dict[tuple[int, bytes], None] = {}
        """Keys that were assumed absent because they were not fetched."""

    @property
    def count(self) -> int:
        """The number of fetched keys."""
        return len(self.dumps) + len(self.built) + len(self.strings)

    @property
    def is_large(self) -> bool:
        """Whether an overlay of these values has to be freed incrementally. Dumps may inflate."""
        return bool(self.dumps) or self._size_bytes + _KEY_BYTES * self.count > SMALL_COPY_BYTES

    def empty(self) -> CopiedValues:
        """Return a base without values."""
        return CopiedValues(self._lanes, self._fiber)

    def add(self, database: int, key: bytes, payload: Result, deadline_ms: Result) -> None:
        """Store a fetched value."""
        if is_error(payload) or is_error(deadline_ms):
            raise ScriptStopped(TOO_LARGE)
        self.reserve(len(payload) if isinstance(payload, bytes) else 0)
        self.dumps[database, key] = payload, deadline_ms

    def add_peeked(self, database: int, key: bytes, peeked: list[Any]) -> bool:
        """Store the result of PEEK; return False if the value was too large for that."""
        if len(peeked) < 4:
            return False
        _, deadline_ms, kind, data = peeked
        self.reserve(len(data or b""))
        self.built[database, key] = partial(_unpacked, kind, data), deadline_ms
        return True

    def add_built(self, database: int, key: bytes, build: Callable[[], Value]) -> None:
        """Register a function that builds the part of a value that the command reads."""
        self.built[database, key] = build, 0

    def reserve(self, size_bytes: int) -> None:
        """Count fetched bytes towards the limits of the command and the shard, until `close`."""
        lanes = self._lanes
        self._size_bytes += size_bytes
        lanes.executing_bytes += size_bytes
        if self._size_bytes > lanes.bytes_max:
            raise ScriptStopped(TOO_LARGE)
        if lanes.executing_bytes > _LARGEST_MAX * lanes.bytes_max:
            raise ScriptStopped(TOO_MANY.line)

    def close(self) -> None:
        """Let other commands have the space."""
        self._lanes.executing_bytes -= self._size_bytes

    def peek(self, database: int, key: bytes, now_ms: int) -> tuple[Value | None, int | None]:
        """See `Base`. The next `clone` returns the same object, so that it is built only once."""
        found = self._ready[database, key] = self.clone(database, key, now_ms)
        return found

    def clone(self, database: int, key: bytes, now_ms: int) -> tuple[Value | None, int | None]:
        if key in self.strings:
            return self.strings[key], None
        name = database, key
        if name in self._ready:
            return self._ready.pop(name)
        if name in self.built:
            build, until_ms = self.built[name]
            return build(), until_ms or None
        if name not in self.dumps:
            self.missing[name] = None
        payload, deadline_ms = self.dumps.get(name, (None, None))
        if not isinstance(payload, bytes):
            return None, None
        scratch = KeySpace(ScratchTable())
        restored = begin_command(scratch, restoring(key, payload, deadline_ms), now_ms)
        if isinstance(restored, LongResult):
            restored = self._fiber.finish(restored.whole_incrementally())
        if is_error(restored):
            raise ScriptStopped(TOO_LARGE)
        self._fiber.spend(len(payload) // _BYTES_PER_STEP)
        found = scratch.look_at(key, now_ms), scratch.deadline_ms(key)
        scratch.remove(key)
        return found

    def changes(self, overlay: Overlay) -> Iterator[tuple[int, list[bytes]]]:
        """Yield database and command for each key that has changed in an overlay."""
        size_bytes = 0
        for keyspace, changes in overlay.changes():
            database = keyspace.number
            for key in {key: None for change, key in changes if change != FLUSHED}:
                payload = overlay.whole(begin_command(keyspace, [EXACT_DUMP, key], overlay.now_ms))
                if not isinstance(payload, bytes):
                    yield database, [b"DEL", key]
                    continue
                size_bytes += len(payload)
                if size_bytes > self._lanes.bytes_max:
                    raise ScriptStopped(TOO_LARGE)
                self._fiber.spend(len(payload) // _BYTES_PER_STEP)
                yield database, restoring(key, payload, keyspace.deadline_ms(key))


def _unpacked(kind: int, data: bytes | None) -> Value | None:
    return PackedCollection(kind, data).unpack() if kind and data is not None else data
