"""Replicas at the start of a shard: from nothing, from a log, and where there is not enough."""

from __future__ import annotations

import random
from collections.abc import Callable
from pathlib import Path

import pytest

from rafter_core import Entry, EntryKind, HardState, Membership
from rafter_storage.group_state import GroupChange, GroupWrite
from rafter_storage.segment_manager import SegmentManager
from rafter_storage.snapshot_store import SnapshotStore
from rafter_transport.payload import pack_item
from rafterd.multiraft.host.replica_making import RecoveredReplica, Unservable, make_replica
from rafterd.multiraft.shared import SharedState
from rafterd.multiraft.snapshot.taker import IMAGE_NAME
from tests.daemon.cluster_map.kit import make_config
from tests.daemon.engine_bench import Journal

FOUNDING = Membership((1, 2))
CONFIG = make_config(2)


class Disk:
    """A log and the snapshots of group 1."""

    def __init__(self, directory: Path) -> None:
        self.log = SegmentManager(directory, segment_bytes=1 << 20)
        self.log.create()
        self.log.open()
        self.log.group_log(1, FOUNDING)
        (directory / "snapshots").mkdir(mode=0o700)
        self.snapshots = SnapshotStore(directory / "snapshots")
        self.snapshots.open([1])
        self.progress = 0

    def write(self, *changes: GroupChange, entries: int = 0) -> None:
        written = [Entry(1, index, EntryKind.NORMAL, b"x") for index in range(1, entries + 1)]
        writes = [GroupWrite(1, HardState(1, 1, entries), written)] if entries else []
        job = self.log.begin(writes, changes)
        job.run()
        self.log.complete(job)

    def take_snapshot(self, index: int) -> None:
        writer = self.snapshots.begin(1, index, 1, Membership((1, 2, 3)), 2)
        writer.write(IMAGE_NAME, pack_item([index, b"x"]))
        writer.finish()
        self.snapshots.admit(writer)

    def make(self, make_machine: Callable[[], Journal] = Journal) -> RecoveredReplica[Journal]:
        def progress() -> None:
            self.progress += 1

        return make_replica(
            CONFIG, 1, FOUNDING, own_id=1, store=self.log, snapshot_store=self.snapshots,
            make_machine=make_machine, words=SharedState(1, 1).group_words(1),
            on_leader=lambda *_: None, progress=progress, generator=random.Random(1),
        )  # fmt: skip

    def close(self) -> None:
        self.log.close()


def test_a_group_starts_from_its_initial_members_and_its_log(tmp_path: Path) -> None:
    disk = Disk(tmp_path)
    new = disk.make()
    assert new.replica.node.membership == FOUNDING
    assert (new.replica.node.term, new.replica.node.applied) == (0, 0)
    disk.write(entries=3)
    again = disk.make()
    assert again.replica.machine is again.machine
    assert again.log.last_index() == 3
    assert again.replica.hard_state == HardState(1, 1, 3)
    assert again.replica.node.applied == 0
    disk.close()


def test_a_snapshot_restores_state_members_and_log_position(tmp_path: Path) -> None:
    disk = Disk(tmp_path)
    disk.write(entries=3)
    disk.take_snapshot(2)
    made = disk.make()
    assert made.replica.node.membership == Membership((1, 2, 3))
    assert made.replica.applied == (2, 1, 2)
    assert made.machine.updates == [(2, b"x", None)]
    assert disk.progress == 1
    disk.close()


class JournalOnDisk(Journal):
    """Stores a prefix of the log itself."""

    def __init__(self, index: int) -> None:
        super().__init__()
        self.index = index
        self.is_closed = False

    def open(self) -> int:
        return self.index

    def close(self) -> None:
        self.is_closed = True


def test_a_machine_on_disk_gets_only_what_it_does_not_have(tmp_path: Path) -> None:
    disk = Disk(tmp_path)
    disk.write(entries=4)
    disk.take_snapshot(2)
    made = disk.make(lambda: JournalOnDisk(3))
    assert made.machine.updates == [], "its own state is newer than the snapshot"
    assert made.replica.applied.index == 2, "the configuration is followed from there on"
    while made.replica.node.has_ready():
        ready = made.replica.take_ready()
        made.replica.node.storage_done(ready)
    assert [update.index for update in made.machine.updates] == [4]
    disk.close()


def test_a_machine_that_is_ahead_of_its_log_is_not_served(tmp_path: Path) -> None:
    disk = Disk(tmp_path)
    disk.write(entries=2)
    machine = JournalOnDisk(3)
    with pytest.raises(Unservable, match="has the entries up to 3, and the log ends at 2"):
        disk.make(lambda: machine)
    assert machine.is_closed
    disk.close()


def test_a_compacted_log_is_not_served_without_its_snapshot(tmp_path: Path) -> None:
    disk = Disk(tmp_path)
    disk.write(entries=3)
    disk.write(GroupChange(1, (1, FOUNDING), (2, 1), 2))
    with pytest.raises(Unservable, match="its log begins at index 3, and no valid snapshot"):
        disk.make()
    disk.close()


def test_a_damaged_log_is_not_served(tmp_path: Path) -> None:
    disk = Disk(tmp_path)
    disk.write(entries=3)
    disk.close()
    (segment,) = (tmp_path / "wal").glob("*1.log")
    content = bytearray(segment.read_bytes())
    content[content.index(b"\xc4\x01x")] ^= 1
    segment.write_bytes(content)
    disk.log = SegmentManager(tmp_path, segment_bytes=1 << 20)
    disk.log.open()
    with pytest.raises(Unservable, match="its log is damaged: "):
        disk.make()
    disk.close()
