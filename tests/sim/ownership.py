"""The invariants of slot migration, checked whenever a group applies an entry for the first time.

- Every slot has an owner, and at most one that is not locked for a handover.
- At the commit point the target has exactly the keys, values and deadlines that the source had when
  it was locked, and its clock is not behind.
- Shards route only by committed tables.
- A group stores no visible key of a slot that it does not own.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import NamedTuple

from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.slot_transfer.commands import prepared_handover
from rafter_kv.data.state.snapshots import collection_digest
from rafter_kv.data.values.expiring_hash import ExpiringHash
from rafter_kv.data.values.hash_value import HashValue
from rafter_kv.data.values.packed_collection import PackedCollection
from rafter_kv.slot_table import SlotTable, initial_table
from rafter_kv.slots import SLOT_COUNT, slot_of
from rafterd.testing.world import World
from tests.kv.data.state.kit import stored_values

COPYING = "a chunk is copied"
SOURCE_LOCKED = "the source is locked"
TARGET_LOCKED = "the target is locked"
COPIED = "the last changes are copied"
DECIDED = "the target has decided"
FINISHED = "the source has finished"
MIGRATION_STEPS = (COPYING, SOURCE_LOCKED, TARGET_LOCKED, COPIED, DECIDED, FINISHED)
KEYS_MOVED = "keys moved"
REROUTED = "commands rerouted"

Contents = dict[tuple[int, bytes] | tuple[int, bytes, bytes], tuple[bytes | int, tuple[int, ...]]]
"""By database, key and perhaps hash field: the string or the digest, and its deadlines."""


class _Group(NamedTuple):
    """A group after the newest entry that any of its replicas has applied."""

    applied: int
    table: SlotTable
    handover: int = 0
    chunks: int = 0


class Ownership:
    """Follows the groups of one cluster, which was founded with `groups` of them."""

    def __init__(self, world: World, groups: int) -> None:
        self._world = world
        self.table = initial_table(groups)
        """The newest committed table."""
        self.on_step: Callable[[str, int, int], None] = lambda _step, _node, _group: None
        """Called with each of the MIGRATION_STEPS, within the turn of the node that applied it."""
        self.is_recovering = False
        """Whether `rafterd recover` may once give the same table a higher epoch."""
        self._tables = {0: self.table}
        self._groups = {group: _Group(0, self.table) for group in self.table.groups}
        self._locked: dict[int, tuple[Contents, int]] = {}
        """By handover: the contents and the time of its source."""

    def group_of(self, key: bytes) -> int:
        return self.table.group_by_slot[slot_of(key)]

    def routes_by(self, node: int, table: SlotTable) -> None:
        """Check a table that a shard installs."""
        self._note_recovery(table)
        if self._tables.get(table.epoch) != table:
            self._world.violated(f"node {node} routes by {table}, which was never committed")

    def applied(self, node: int, group: int, index: int, machine: KeyValueMachine) -> None:
        """Check a machine that has applied all entries up to `index`."""
        state = machine.migration
        before = self._groups.get(group) or _Group(0, self._tables[0])
        if not state.number or index <= before.applied:
            return
        now = self._groups[group] = _Group(
            index,
            state.table or self._tables[0],
            prepared_handover(machine.holds),
            0 if state.moving is None else state.moving.chunks,
        )
        self._note_recovery(now.table)
        if (now.table.epoch, now.handover) != (before.table.epoch, before.handover):
            self._check_owners()
            self.check_keys(node, group, machine)
        if now.table.epoch > self.table.epoch:
            self._commit(now.table, before.handover, machine)
            self.on_step(DECIDED, node, group)
        elif now.table.epoch > before.table.epoch:
            self.on_step(FINISHED, node, group)
        elif now.handover not in (0, before.handover):
            is_source = machine.holds[now.handover].coordinator != group
            if is_source:
                self._locked[now.handover] = _contents(machine), machine.timestamp_ms
            self.on_step(SOURCE_LOCKED if is_source else TARGET_LOCKED, node, group)
        elif now.chunks > before.chunks:
            self.on_step(COPIED if now.handover else COPYING, node, group)

    def check_keys(self, node: int, group: int, machine: KeyValueMachine) -> None:
        """Check that exactly the foreign keys of a machine are hidden, and counted as hidden."""
        state, owned = machine.migration, 0
        owners, moving = (state.table or self._tables[0]).group_by_slot, state.moving
        for _, key in _keys(machine):
            is_hidden = moving is not None and moving.is_hidden and moving.has(key)
            owned += not is_hidden
            if is_hidden == (owners[slot_of(key)] == group):
                fault = "hides its own" if is_hidden else "has the foreign"
                self._world.violated(f"group {group}: node {node} {fault} key {key!r}")
        if machine.key_count != owned:
            self._world.violated(
                f"group {group}: node {node} counts {machine.key_count} keys, and has {owned}"
            )

    def _note_recovery(self, table: SlotTable) -> None:
        if self.is_recovering and table.epoch > self.table.epoch:
            if table.ranges != self.table.ranges:
                self._world.violated(f"the recovery turns {self.table} into {table}")
            self.table = self._tables[table.epoch] = table
            self.is_recovering = False

    def _check_owners(self) -> None:
        owned = served = 0
        for group, state in self._groups.items():
            slots = int.from_bytes(state.table.mask_of(group))
            owned |= slots
            if not state.handover:
                if served & slots:
                    self._world.violated(f"two owners: group {group} serves another group's slots")
                served |= slots
        if owned.bit_count() != SLOT_COUNT:
            self._world.violated(f"{SLOT_COUNT - owned.bit_count()} slots have no owner")

    def _commit(self, table: SlotTable, handover: int, target: KeyValueMachine) -> None:
        old, new = self.table.group_by_slot, table.group_by_slot
        self.table = self._tables[table.epoch] = table
        if handover not in self._locked:
            self._world.violated(f"migration {table.epoch} commits without locking its source")
            return
        at_source, source_ms = self._locked.pop(handover)
        if target.timestamp_ms < source_ms:
            self._world.violated(f"migration {table.epoch} sets the time of its keys back")

        def is_expired(deadlines: tuple[int, ...]) -> bool:
            return any(0 < each <= target.timestamp_ms for each in deadlines)

        # The digest of a hash changes when a field expires, so only its other fields are compared.
        shrunk = {
            name[:2] for name, (_, ends) in at_source.items() if name[2:] and is_expired(ends)
        }
        sent, arrived = (
            {
                name: (value, deadlines)
                for name, (value, deadlines) in contents.items()
                if old[slot_of(name[1])] != new[slot_of(name[1])]
                and not (is_expired(deadlines) or name in shrunk)
            }
            for contents in (at_source, _contents(target))
        )
        self._world.tally[KEYS_MOVED] += len({name[:2] for name in sent})
        for name in sorted({name for name, _ in sent.items() ^ arrived.items()}):
            self._world.violated(
                f"migration {table.epoch} changes {name} "
                f"from {sent.get(name)} to {arrived.get(name)}"
            )


def _keys(machine: KeyValueMachine) -> Iterator[tuple[int, bytes]]:
    for database, keyspace in machine.databases.numbered():
        yield from ((database, key) for key in stored_values(keyspace))


def _contents(machine: KeyValueMachine) -> Contents:
    """List each key, and each field of a hash too, since fields may expire one by one."""
    contents: Contents = {}
    for database, keyspace in machine.databases.numbered():
        for key, stored in stored_values(keyspace).items():
            key_ms = keyspace.deadline_ms(key) or 0
            value = stored.unpack() if isinstance(stored, PackedCollection) else stored
            if isinstance(value, HashValue):
                for field, text in value.table.items():
                    field_ms = value.deadline_ms(field) if isinstance(value, ExpiringHash) else 0
                    contents[database, key, field] = text, (key_ms, field_ms)
            whole = stored if isinstance(stored, bytes) else collection_digest(stored, 0)
            contents[database, key] = whole, (key_ms,)
    return contents
