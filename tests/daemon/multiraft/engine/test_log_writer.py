"""When the log of an engine is written, and when it puts itself in order."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from rafter_core import HardState, MessageKind
from rafter_core.messages import CAMPAIGN_TRANSFER
from rafter_storage.group_state import GroupWrite
from rafterd.multiraft.counters import Counter
from rafterd.multiraft.engine.log_writer import IDLE_SECONDS
from tests.daemon.engine_bench import (
    SEGMENT_BYTES,
    EngineBench,
    entry,
    every_sync_mode,
    read_back,
    run,
    turns,
)
from tests.support.waiting import until

APPEND = MessageKind.APPEND
HEARTBEAT = MessageKind.HEARTBEAT
VOTE = MessageKind.VOTE


@every_sync_mode
def test_a_write_on_a_full_disk_waits_until_there_is_space(
    tmp_path: Path, sync_mode: str, caplog: pytest.LogCaptureFixture
) -> None:
    """A full disk stops no shard, loses nothing, and heals by itself."""

    async def main() -> None:
        bench = EngineBench(tmp_path, members=(1,), sync_mode=sync_mode)
        await bench.lead()
        bench.disk.is_full = True
        large = "x" * (SEGMENT_BYTES // 3)
        for number in range(4):
            bench.propose(f"{number}{large}")
            await bench.settle()
        assert bench.engine.is_disk_full
        assert len(bench.heard) == 2 * 2
        for _ in range(3):
            bench.engine.housekeep()
            await bench.settle()
        assert len(bench.heard) == 2 * 2
        assert caplog.messages == ['disk is full effect="writes are refused until space is freed"']
        bench.disk.is_full = False
        bench.engine.housekeep()
        await bench.settle()
        assert len(bench.heard) == 2 * 4
        assert not bench.engine.is_disk_full
        assert not bench.fatal
        bench.engine.housekeep()
        assert caplog.messages[1:] == ['disk has room again effect="writes are taken"']
        bench.engine.publish_storage()
        assert bench.shared.counter_words(0)[Counter.WAL_IS_DISK_FULL] == 0
        bench.close()
        assert [e.payload[:1] for e in read_back(tmp_path)[1]] == [b"", b"0", b"1", b"2", b"3"]

    run(main())


@every_sync_mode
def test_an_idle_engine_makes_a_spare_and_then_rests(tmp_path: Path, sync_mode: str) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path, members=(1,), sync_mode=sync_mode, spares_max=1)
        bench.engine.housekeep()
        await until(lambda: list((tmp_path / "wal").glob("spare-*.free")))
        await bench.settle()
        bench.forget()
        bench.engine.housekeep()
        await bench.settle()
        assert "sync" not in bench.events
        bench.close()

    run(main())


def test_a_failed_spare_is_reported_early_and_retried(tmp_path: Path) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path, members=(1,), spares_max=1)
        bench.disk.is_full = True
        await bench.lead()
        await until(lambda: bench.engine.is_disk_full)
        bench.disk.is_full = False
        bench.engine.housekeep()
        await until(lambda: not bench.engine.is_disk_full)
        assert not bench.fatal
        bench.close()

    run(main())


def test_housekeeping_does_not_get_in_the_way_of_the_next_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def main() -> None:
        loop = asyncio.get_running_loop()
        now_seconds = loop.time()
        monkeypatch.setattr(loop, "time", lambda: now_seconds)
        bench = EngineBench(tmp_path, members=(1,), spares_max=1)
        await bench.lead()
        for number in range(20):
            bench.propose(f"{number}")
            await bench.settle()
        log = tmp_path / "wal"
        assert not [*log.glob("spare-*")]
        now_seconds += IDLE_SECONDS
        await until(lambda: [*log.glob("spare-*.free")])
        bench.close()

    run(main())


def test_maintenance_runs_even_under_continuous_writes(tmp_path: Path) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path, members=(1,))
        await bench.lead()
        # More than a segment, and in every round there is something to write.
        payload = "x" * (SEGMENT_BYTES // 64)
        dump = tmp_path / "wal" / f"{1:020d}.index"
        count = 0

        def propose() -> None:
            nonlocal count
            if bench.replica().proposals_count < 3 and count < 1000 and not dump.exists():
                count += 1
                bench.propose(f"{count}{payload}")

        bench.owner.after_round = propose
        bench.engine.schedule()
        await until(dump.exists)
        assert count < 1000
        bench.close()

    run(main())


@every_sync_mode
def test_all_groups_of_a_round_share_one_write_and_one_sync(tmp_path: Path, sync_mode: str) -> None:
    async def main() -> None:
        groups = (1, 2, 3, 4)
        bench = EngineBench(tmp_path, groups, members=(1,), sync_mode=sync_mode)
        await bench.lead(*groups)
        before = bench.store.statistics()
        for group in groups:
            bench.propose(f"g{group}", group)
        await until(lambda: len(bench.heard) == 8)
        after = bench.store.statistics()
        assert (after.jobs - before.jobs, after.syncs - before.syncs) == (1, 1)
        assert after.records - before.records == len(groups)
        bench.engine.publish_storage()
        counters = bench.shared.counter_words(0)
        assert counters[Counter.WAL_SYNCS_TOTAL] == after.syncs
        assert counters[Counter.WAL_BYTES_TOTAL] == after.appended_bytes
        bench.close()

    run(main())


def test_what_arrives_while_a_job_runs_becomes_the_next_job(tmp_path: Path) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path, (1, 2), members=(1,))
        await bench.lead(1, 2)
        before = bench.store.statistics()
        bench.disk.gate.clear()
        bench.propose("first")
        await until(lambda: bench.events.count("sync") == 1)
        for number in range(5):
            bench.propose(f"next{number}", 1 + number % 2)
            await turns()
        assert bench.events.count("sync") == 1
        bench.disk.gate.set()
        await until(lambda: len(bench.heard) == 12)
        assert bench.store.statistics().jobs - before.jobs == 2
        bench.close()
        assert [e.payload for e in read_back(tmp_path)[1]] == [
            b"", b"first", b"next0", b"next2", b"next4",
        ]  # fmt: skip

    run(main())


def test_the_loop_waits_for_no_sync_while_the_disk_is_shared(tmp_path: Path) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path, (1,), members=(1,), sync_mode="auto")
        await bench.lead(1)
        snapshot = asyncio.get_running_loop().create_future()
        bench.engine.share_disk(snapshot)
        bench.disk.gate.clear()
        bench.propose("first")
        await until(lambda: "sync" in bench.events)
        assert "synced" not in bench.events
        bench.disk.gate.set()
        await until(lambda: len(bench.heard) == 2)
        snapshot.set_result(None)
        await turns()
        assert not bench.engine._log.other_disk_users
        bench.close()

    run(main())


def test_a_commit_index_alone_is_not_worth_a_sync(tmp_path: Path) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path)
        bench.hear(2, APPEND, term=1, entries=[entry(1, 1), entry(1, 2)])
        await bench.settle()
        before = bench.store.statistics()
        bench.forget()
        bench.hear(2, HEARTBEAT, commit=2)
        await bench.settle()
        assert bench.replica().node.applied == 2
        assert bench.store.statistics() == before
        assert bench.events == ["flush"]
        bench.close()

    run(main())


def test_a_commit_index_rides_along_with_the_next_record(tmp_path: Path) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path)
        bench.hear(2, APPEND, term=1, entries=[entry(1, 1), entry(1, 2)])
        await bench.settle()
        bench.hear(2, HEARTBEAT, commit=2)
        await bench.settle()
        bench.hear(2, APPEND, log_term=1, index=2, entries=[entry(1, 3)], commit=2)
        await bench.settle()
        bench.close()
        assert read_back(tmp_path)[0] == HardState(1, 0, 2)

    run(main())


def test_a_commit_index_has_no_record_of_its_own_in_the_next_write_either(tmp_path: Path) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path)
        bench.disk.gate.clear()
        bench.hear(2, APPEND, term=1, entries=[entry(1, 1)])
        await until(lambda: bench.events == ["sync"])
        bench.hear(2, HEARTBEAT, commit=1)
        await turns()
        bench.hear(2, APPEND, log_term=1, index=1, entries=[entry(1, 2)], commit=1)
        await turns()
        del bench.store.written[:]
        bench.disk.gate.set()
        await bench.settle()
        assert bench.store.written == [GroupWrite(1, HardState(1, 0, 1), [entry(1, 2)])]
        bench.close()

    run(main())


def test_a_record_never_carries_a_hard_state_newer_than_its_own_ready(tmp_path: Path) -> None:
    """Else it would speak of a vote whose Ready is not written, or commit what it does not hold."""

    async def main() -> None:
        bench = EngineBench(tmp_path, (1, 2), members=(1, 2, 3))
        bench.disk.gate.clear()
        bench.hear(2, VOTE, 2, term=1)
        await until(lambda: bench.events == ["sync"])
        bench.hear(2, APPEND, term=1, entries=[entry(1, 1)])
        await turns()
        bench.hear(2, APPEND, term=1, log_term=1, index=1, entries=[entry(1, 2)], commit=2)
        await turns()
        bench.hear(3, VOTE, term=5, log_term=1, index=2, context=CAMPAIGN_TRANSFER)
        await turns()
        del bench.store.written[:]
        bench.disk.gate.set()
        await bench.settle()
        assert [
            (write.hard_state, write.entries[-1].index if write.entries else 0)
            for write in bench.store.written
        ] == [
            (HardState(1, 0, 0), 1),
            (HardState(1, 0, 2), 2),
            (HardState(5, 3, 2), 0),
        ]
        bench.close()
        assert read_back(tmp_path)[0] == HardState(5, 3, 2)

    run(main())
