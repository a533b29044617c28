"""Snapshots at startup, and catch-up between whole shards."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Self

import pytest

from rafter_core import Membership
from rafter_core.features import FEATURE_LEVEL
from rafter_core.sessions.batch import Batch
from rafter_storage.file_system import REAL_FILE_SYSTEM
from rafter_storage.group_log import GroupLog
from rafter_storage.group_state import GroupChange, GroupWrite
from rafter_storage.segment_manager import SegmentManager
from rafter_storage.snapshot_reader import SnapshotInfo
from rafter_storage.snapshot_receiver import SnapshotReceiver
from rafter_storage.snapshot_store import SnapshotStore
from rafter_transport.payload import pack_item
from rafterd.multiraft.counters import Counter, CounterId, GroupCounter
from rafterd.multiraft.engine.replica import LOG_START
from rafterd.multiraft.routing.requests import Request
from rafterd.multiraft.snapshot import express_files, taker
from rafterd.multiraft.snapshot import sender as snapshot_courier
from rafterd.multiraft.snapshot.service import Recovered, open_snapshots, recover
from rafterd.multiraft.snapshot.taker import IMAGE_NAME
from tests.daemon.engine_bench import Journal, entry, run
from tests.daemon.shard_kit import (
    INCARNATION,
    RunningServices,
    make_config,
    make_configs,
    make_peer,
)
from tests.daemon.snapshot_bench import SnapshotDisk
from tests.storage.snapshot_support import manifest_of
from tests.support.waiting import DEADLINE_SECONDS, until

MEMBERSHIP = Membership((1, 2, 3))


# ---- a start -----------------------------------------------------------------------------------


class Shelf:
    """The log of one group with 10 entries of term 1, and a store of snapshots."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.manager = SegmentManager(directory, segment_bytes=1 << 20)
        self.manager.create()
        self.manager.open()
        entries = [entry(1, index, b"%d" % index) for index in range(1, 11)]
        self._do([GroupWrite(1, None, entries)])
        self.store = SnapshotStore(directory / "snapshots", chunk_bytes=64)
        self.store.open()
        self.chunks = 0

    def _do(self, writes: list[GroupWrite], changes: tuple[GroupChange, ...] = ()) -> None:
        job = self.manager.begin(writes, changes)
        job.run()
        self.manager.complete(job)

    @property
    def log(self) -> GroupLog:
        return self.manager.group_log(1, MEMBERSHIP)

    def take(self, index: int, term: int = 1) -> SnapshotInfo:
        writer = self.store.begin(1, index, term, MEMBERSHIP, 0)
        for at in range(1, index + 1):
            writer.write(IMAGE_NAME, pack_item([at, b"%d" % at]))
        writer.finish()
        return self.store.admit(writer)

    def cut(self, index: int) -> None:
        self._do([], (GroupChange(1, snapshot=(index, 1), compact_to=index),))

    def start(self, make_machine: Callable[[], Journal] = Journal) -> Recovered[Journal] | None:
        """Restart, losing the state in memory."""
        self.store = SnapshotStore(self.directory / "snapshots", chunk_bytes=64)
        self.store.open()

        def count() -> None:
            self.chunks += 1

        return recover(self.store, self.log, make_machine, count)


@pytest.fixture
def shelf(tmp_path: Path) -> Shelf:
    return Shelf(tmp_path)


def spoil(info: SnapshotInfo) -> None:
    (info.path / IMAGE_NAME).write_bytes(b"?" * info.manifest.size_bytes)


def payloads(count: int) -> list[bytes]:
    return [b"%d" % index for index in range(1, count + 1)]


def test_a_start_without_snapshots_begins_with_nothing(shelf: Shelf) -> None:
    recovered = shelf.start()
    assert recovered is not None
    assert recovered.machine.updates == []
    assert recovered[1:] == (LOG_START, None, 0)


def test_a_start_loads_the_newest_snapshot_and_keeps_its_heartbeat(shelf: Shelf) -> None:
    shelf.take(4)
    newest = shelf.take(8)
    recovered = shelf.start()
    assert recovered is not None
    assert recovered.machine.payloads == payloads(8)
    assert recovered[1:] == ((8, 1, 0), MEMBERSHIP, 0)
    assert shelf.chunks == -(-newest.manifest.size_bytes // 64)


def test_a_damaged_snapshot_is_passed_over_for_the_one_before(
    shelf: Shelf, caplog: pytest.LogCaptureFixture
) -> None:
    shelf.take(4)
    spoil(shelf.take(8))
    recovered = shelf.start()
    assert recovered is not None
    assert recovered.position == (4, 1, 0)
    assert [damaged.index for damaged in shelf.store.damaged] == [8]
    assert "snapshot is damaged group=1 " in caplog.text


def test_without_a_valid_snapshot_a_complete_log_suffices(shelf: Shelf) -> None:
    spoil(shelf.take(8))
    recovered = shelf.start()
    assert recovered is not None
    assert recovered.position == LOG_START


def test_without_a_valid_snapshot_a_compacted_log_is_not_served(shelf: Shelf) -> None:
    info = shelf.take(8)
    shelf.cut(8)
    spoil(info)
    assert shelf.start() is None


def test_an_image_that_the_state_machine_refuses_is_passed_over(
    shelf: Shelf, caplog: pytest.LogCaptureFixture
) -> None:
    """A valid snapshot of a later version must stop only its own group."""
    shelf.take(4)
    shelf.take(8)
    made: list[Journal] = []

    def make() -> Journal:
        made.append(Journal())
        if len(made) == 1:
            made[0].error = ValueError("of a later version")
        return made[-1]

    recovered = shelf.start(make)
    assert recovered is not None
    assert recovered.position == (4, 1, 0)
    assert recovered.machine is made[1]
    assert "of a later version" in caplog.text


def test_a_snapshot_ahead_of_the_log_is_set_aside_and_stays_on_disk(shelf: Shelf) -> None:
    shelf.take(4)
    ahead = shelf.take(30)
    recovered = shelf.start()
    assert recovered is not None
    assert recovered.position == (4, 1, 0)
    assert [info.index for info in shelf.store.snapshots(1)] == [4]
    assert ahead.path.is_dir()


def test_a_snapshot_of_another_history_is_set_aside(shelf: Shelf) -> None:
    """It was received, and the log has entries of another leader in its place."""
    shelf.take(8, term=2)
    recovered = shelf.start()
    assert recovered is not None
    assert recovered.position == LOG_START
    assert shelf.store.newest(1) is None


def test_a_snapshot_older_than_the_log_is_not_used(shelf: Shelf) -> None:
    shelf.take(4)
    shelf.cut(6)
    assert shelf.start() is None


def test_damage_found_at_start_is_logged(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    config = make_config(tmp_path, groups=1, snapshot__retained=3, snapshot__chunk_bytes=4096)
    data = Path(config.node.data_dir)
    data.mkdir()
    store = open_snapshots(data, config.snapshot, [1], REAL_FILE_SYSTEM)
    assert (store._retained, store._chunk_bytes) == (3, 4096)
    writer = store.begin(1, 4, 1, MEMBERSHIP, 0)
    writer.write(IMAGE_NAME, b"x")
    (writer.finish().path / "manifest").write_bytes(b"?")
    assert open_snapshots(data, config.snapshot, [1], REAL_FILE_SYSTEM).newest(1) is None
    assert "snapshot is damaged group=1 " in caplog.text


# ---- whole shards ------------------------------------------------------------------------------


class Nodes:
    """Three nodes of one shard and one group each, on one loop; time is the test's."""

    def __init__(self, directory: Path, **overrides: object) -> None:
        overrides = {"snapshot__log_bytes": 4096, "storage__sync": "inline"} | overrides
        self.configs = make_configs(directory, nodes=3, shards=1, groups=1, **overrides)
        self.running: dict[int, RunningServices] = {}
        self.sequence = 0
        self.ticks = 0

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop(*self.running)

    async def start(self, *nodes: int) -> None:
        for node in nodes:
            running = RunningServices(self.configs[node])
            self.running[node] = await running.__aenter__()

    async def found_without_data_on_3(self) -> None:
        """Start nodes 1 and 2. Node 3 only greets them, and is gone before it stores anything."""
        await self.start(1, 2)
        shared = [running.shared for running in self.running.values()]
        async with make_peer(self.configs[1], 3, incarnation=INCARNATION, level=FEATURE_LEVEL):
            await self.until(lambda: all(each.feature_level for each in shared))

    async def stop(self, *nodes: int) -> None:
        for node in nodes:
            running = self.running.pop(node)
            await running.__aexit__()
            assert not running.fatal

    async def until(self, condition: Callable[[], object]) -> None:
        """Let ticks pass, and every fifth time what a shard does some times a second."""

        def tick() -> object:
            self.ticks += 1
            for running in self.running.values():
                assert not running.fatal
                running.services.tick()
                if self.ticks % 5 == 0:
                    running.services.publish()
                    running.services.housekeep()
            return condition()

        await until(tick)

    def leader(self) -> RunningServices | None:
        for running in self.running.values():
            if running.services.engine.replicas[1].is_leader:
                return running
        return None

    async def write(self, count: int, value_bytes: int = 1000) -> None:
        """Write so many keys, each applied on all nodes that run before the next."""
        for _ in range(count):
            await self.until(self.leader)
            leader = self.leader()
            assert leader is not None
            self.sequence += 1
            command = [b"SET", b"k%d" % self.sequence, b"v" * value_bytes]
            batch = Batch(1, 5, self.sequence, self.sequence, [command])
            leader.services.host.services[1].submit(Request(batch, self.sequence, 1, None))
            await self.until(lambda: self.keys() == {self.sequence})

    def keys(self) -> set[int]:
        return {each.machine(1).key_count for each in self.running.values()}

    def hashes(self) -> set[int]:
        return {each.machine(1).hash() for each in self.running.values()}

    def first_index(self, node: int) -> int:
        store = self.running[node].services.host.store
        return store.group_log(1, MEMBERSHIP).first_index()

    def count(self, node: int, counter: CounterId) -> int:
        self.running[node].services.publish()
        return self.running[node].shared.get(0, counter)

    def on_disk(self, node: int) -> list[str]:
        """The names of all snapshots of a node, whole or not."""
        root = Path(self.configs[node].node.data_dir, "snapshots")
        return [path.name for path in root.glob("*/*")]

    async def cut_logs(self) -> None:
        """Write with nodes 1 and 2 until neither has the beginning of its log."""
        while self.first_index(1) == 1 or self.first_index(2) == 1:
            await self.write(3)


@pytest.mark.slow
def test_a_late_node_catches_up_by_snapshot_and_can_lead(tmp_path: Path) -> None:
    async def main() -> None:
        async with Nodes(tmp_path) as nodes:
            await nodes.found_without_data_on_3()
            await nodes.cut_logs()
            await nodes.start(3)
            await nodes.until(lambda: nodes.keys() == {nodes.sequence})
            # A thread has put the keys in place; the loop counts that later.
            await nodes.until(lambda: nodes.count(3, Counter.SNAPSHOTS_INSTALLED_TOTAL))
            assert nodes.count(3, Counter.SNAPSHOTS_RECEIVED_TOTAL) == 1
            assert nodes.count(3, Counter.SNAPSHOTS_INSTALLED_TOTAL) == 1
            assert nodes.count(3, Counter.SNAPSHOT_BYTES_RECEIVED_TOTAL) > 4096
            sent = sum(nodes.count(node, Counter.SNAPSHOTS_SENT_TOTAL) for node in (1, 2))
            assert sent == 1
            assert nodes.first_index(3) > 1
            await nodes.write(1)
            assert len(nodes.hashes()) == 1
            # Its data count: one of the others goes, and writes go on.
            await nodes.stop(1)
            await nodes.write(2)
            # It starts again from the snapshot that it received.
            await nodes.stop(3)
            await nodes.start(3)
            await nodes.write(1)
            assert len(nodes.hashes()) == 1
            assert nodes.count(3, Counter.SNAPSHOTS_RECEIVED_TOTAL) == 0

    run(main())


@pytest.mark.slow
def test_the_log_knows_while_a_snapshot_is_written(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    gate = threading.Event()
    monkeypatch.setattr(taker, "paced", lambda chunks: gate.wait(DEADLINE_SECONDS) and chunks)

    async def main() -> None:
        async with Nodes(tmp_path) as nodes:
            await nodes.found_without_data_on_3()
            await nodes.write(1)
            services = nodes.running[1].services
            log = services.engine._log
            services.host.snapshots.request(1)
            await nodes.until(lambda: log.other_disk_users)
            gate.set()
            await nodes.until(lambda: not log.other_disk_users)

    run(main())


@pytest.mark.slow
def test_a_transfer_resumes_after_the_shard_restarts(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)

    async def main() -> None:
        async with Nodes(
            tmp_path,
            snapshot__transfers_max=1,
            snapshot__bytes_per_second=80_000,
            snapshot__chunk_bytes=4096,
        ) as nodes:
            await nodes.found_without_data_on_3()
            await nodes.write(60)
            await nodes.cut_logs()
            await nodes.start(3)
            received = Counter.SNAPSHOT_BYTES_RECEIVED_TOTAL
            await nodes.until(lambda: nodes.count(3, received) > 10_000)
            assert nodes.count(3, Counter.SNAPSHOT_TRANSFERS) == 1
            assert 0 < nodes.running[3].shared.get_group(1, GroupCounter.SNAPSHOT_PERCENT) < 100
            (name,) = nodes.on_disk(3)
            assert name.endswith(".receiving")
            await nodes.stop(3)
            assert nodes.on_disk(3) == [name]
            await nodes.start(3)
            await nodes.until(lambda: nodes.count(3, received) > 10_000)
            assert nodes.on_disk(3) == [name]
            assert "partial snapshot resumed group=1 " in caplog.text
            # Nor does a sender that stops do any harm.
            leader = nodes.leader()
            assert leader is not None
            await nodes.stop(leader.config.node.id)
            words = nodes.running[3].shared.group_words(1)
            await nodes.until(lambda: not words[GroupCounter.SNAPSHOT_PERCENT])
            assert [record for record in caplog.records if record.levelno >= logging.ERROR] == []

    run(main())


def move(source: Path, target: Path) -> None:
    source.rename(target)


@pytest.mark.slow
def test_an_abandoned_partial_snapshot_expires(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        async with Nodes(tmp_path) as nodes:
            await nodes.start(1)
            await nodes.stop(1)
            config = nodes.configs[1]
            data = Path(config.node.data_dir)
            store = open_snapshots(data, config.snapshot, [1], REAL_FILE_SYSTEM)
            receiver = store.receive(manifest_of(40, {IMAGE_NAME: bytes(32)}, group=1))
            assert isinstance(receiver, SnapshotReceiver)
            receiver.write_chunk(IMAGE_NAME, 0, bytes(16))
            receiver.leave()
            (name,) = nodes.on_disk(1)
            await nodes.start(1)
            nodes.running[1].services.publish()
            assert nodes.on_disk(1) == [name]
            draft = Path(nodes.configs[1].node.data_dir, "snapshots", f"{1:020d}", name)
            move(draft, tmp_path / name)
            monkeypatch.setattr(express_files, "PARKED_SECONDS", 0.0)
            await nodes.until(lambda: "partial snapshot not removed" in caplog.text)
            # What could not be removed does no harm, and is found by the next start.
            move(tmp_path / name, draft)
            await nodes.stop(1)
            await nodes.start(1)
            await nodes.until(lambda: nodes.on_disk(1) == [])

    run(main())


@pytest.mark.slow
def test_a_receiver_with_a_full_disk_is_reported_and_retried(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(snapshot_courier, "RETRY_SECONDS", 0.05)

    async def main() -> None:
        async with Nodes(tmp_path) as nodes:
            await nodes.found_without_data_on_3()
            await nodes.cut_logs()
            await nodes.start(3)
            disk = SnapshotDisk()
            disk.is_full = True
            nodes.running[3].services.host.snapshot_store._files = disk
            unsent = Counter.SNAPSHOTS_UNSENT_TOTAL
            await nodes.until(lambda: sum(nodes.count(n, unsent) for n in (1, 2)) >= 2)
            assert "snapshot transfer failed group=1 peer=3 reason=" in caplog.text
            assert "No space left on device" in caplog.text
            # Nothing is left of it, and the group is where it was.
            assert nodes.on_disk(3) == []
            assert nodes.running[3].services.engine.replicas[1].node.commit == 0
            disk.is_full = False
            await nodes.until(lambda: nodes.keys() == {nodes.sequence})
            assert len(nodes.hashes()) == 1

    run(main())


def test_a_lack_of_memory_does_not_mark_a_snapshot_as_damaged(shelf: Shelf) -> None:
    shelf.take(8)
    starved = Journal()
    starved.error = MemoryError()
    with pytest.raises(MemoryError):
        shelf.start(lambda: starved)
    recovered = shelf.start()
    assert recovered is not None
    assert recovered.position.index == 8
