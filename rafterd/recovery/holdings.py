"""Which slots a stopped replica has data for, found by applying its whole log."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from enum import IntEnum
from typing import Final, NamedTuple

from rafter_core.entries import EntryKind
from rafter_core.sessions.batch import PayloadError
from rafter_core.sessions.served_machine import SnapshotError
from rafter_core.state_machine import Update
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.machine.steps import MIGRATE
from rafter_kv.data.slot_transfer.sent_state import Handover, last_records
from rafter_kv.data.state.image_frames import FrameKind
from rafter_kv.data.state.snapshots import read_frames
from rafter_kv.data.state.table.hashing import BUCKET_COUNT
from rafter_kv.data.state.transactions import CommittedTransaction, Hold
from rafter_kv.slot_table import SlotTable
from rafter_kv.slots import slot_of
from rafter_storage.file_system import FileSystem
from rafter_storage.salvage import Salvaged
from rafter_storage.snapshot_reader import SnapshotReader
from rafterd.multiraft.repair.sole_member import entries_to_apply
from rafterd.multiraft.snapshot.taker import IMAGE_NAME
from rafterd.recovery.sole_member import CannotRecover

_BEFORE_SLOTS: Final = (FrameKind.HEADER, FrameKind.SESSION, FrameKind.TRANSACTION, FrameKind.PIECE)


class Copy(IntEnum):
    """A replica's copy of a slot."""

    NONE = 0
    PARTIAL = 1
    """Hidden keys of an unfinished import, or of an unfinished sweep."""
    HANDED_OVER = 2
    """All keys, hidden, as they were when another group took over."""
    OWNED = 3


class Holding(NamedTuple):
    """The state of a replica after its last entry, without the keys themselves."""

    table: SlotTable
    """The last table that changed its slots."""
    number: int
    """The last migration that it took part in."""
    copies: bytes
    """A `Copy` for each slot."""
    keys: Counter[int]
    """By slot, hidden ones too."""
    holds: Mapping[int, Hold]
    outcomes: Mapping[int, CommittedTransaction]
    state: list[bytes]
    """The records of the group state that a migration would send to a new group."""
    timestamp_ms: int


def may_have_migrated(group: Salvaged, files: FileSystem) -> bool:
    """Return False if a replica never took part in a migration. Applies nothing."""
    if group.snapshot is not None:
        with SnapshotReader(files, group.snapshot) as reader:
            for kind, *_ in read_frames(reader.chunks(IMAGE_NAME)):
                if kind == FrameKind.SLOTS:
                    return True
                if kind not in _BEFORE_SLOTS:
                    break
    return any(MIGRATE in entry.payload for entry in entries_to_apply(group))


def read_holding(group: Salvaged, founding: SlotTable, level: int, files: FileSystem) -> Holding:
    """Replay a replica in memory. `level` is the cluster's. Raises CannotRecover."""
    machine = KeyValueMachine()
    machine.scripts.owns_slot = founding.owner_test(group.group)
    place = "the snapshot"
    try:
        if group.snapshot is not None:
            with SnapshotReader(files, group.snapshot) as reader:
                machine.recover_from_snapshot(reader.chunks(IMAGE_NAME))
        for entry in entries_to_apply(group):
            if entry.kind is EntryKind.NORMAL:
                place = f"entry {entry.index}"
                machine.update([Update(entry.index, entry.payload, None)])
        return _holding_of(machine, group.group, founding, level)
    except (PayloadError, SnapshotError) as error:
        raise CannotRecover(
            f"{place} of group {group.group} cannot be applied: {error}; use the version of "
            "rafterd that wrote it, or see rafterd wal skip"
        ) from error
    finally:
        machine.discard()


def _holding_of(machine: KeyValueMachine, group: int, founding: SlotTable, level: int) -> Holding:
    state = machine.migration
    table, moving = state.table or founding, state.moving
    copies = bytes(Copy.OWNED * owned for owned in table.mask_of(group))
    if moving is not None and moving.is_hidden:
        # A source that gives away its last slots drops their keys at once.
        is_whole = state.number == table.epoch and group in table.groups and not moving.is_disturbed
        kind = Copy.HANDED_OVER if is_whole else Copy.PARTIAL
        copies = bytes(own or kind * bit for own, bit in zip(copies, moving.mask, strict=True))
    keys = Counter[int]()
    for keyspace in machine.databases.used():
        for number in range(BUCKET_COUNT):
            keys.update(map(slot_of, keyspace.table.keys_in(number)))
    holds, outcomes = {**machine.holds}, {**machine.outcomes}
    records = [*last_records(machine.databases, Handover(level, is_target_new=True))]
    return Holding(
        table, state.number, copies, keys, holds, outcomes, records, machine.timestamp_ms
    )
