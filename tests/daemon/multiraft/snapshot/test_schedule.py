"""When early snapshots are taken, and what they leave of the log."""

from collections.abc import Awaitable, Callable, Generator
from pathlib import Path

from rafter_core.state_machine import Update
from rafter_storage.group_log import GroupLog
from rafterd.multiraft.engine.replica import LOG_START
from rafterd.multiraft.settings import SnapshotSection
from rafterd.multiraft.snapshot.schedule import SnapshotSchedule
from rafterd.multiraft.snapshot.service import Recovered
from tests.daemon.engine_bench import Journal, run
from tests.daemon.snapshot_bench import SnapshotBench
from tests.support.waiting import until


class Slow(Journal):
    """Takes a second for each `+` of an entry, and `save_seconds` for a snapshot."""

    bench: "Bench"
    save_seconds = 0.0
    snapshot_age_seconds = 0.0

    def update(self, updates: list[Update]) -> list[object]:
        self.bench.now_seconds += sum(each.payload.count(b"+") for each in updates)
        return super().update(updates)

    def save_snapshot(self, prepared: object) -> Generator[bytes, None, None]:
        self.bench.now_seconds += self.save_seconds
        yield from super().save_snapshot(prepared)


class Bench(SnapshotBench):
    def elapsed_seconds(self) -> float:
        return self.now_seconds

    def start_machine(self, log: GroupLog) -> Recovered[Journal]:
        machine = Slow()
        machine.bench = self
        return Recovered(machine, LOG_START, None)

    def configure(self, **attributes: object) -> None:
        for machine in self.machines.values():
            vars(machine).update(attributes)

    async def counts_after(self, seconds: int) -> list[int]:
        """Let time pass, and return the number of snapshots of each group."""
        for _ in range(seconds):
            self.now_seconds += 1
            self.taker.poll()
            await until(lambda: not self.taker._requested)
        return [len(self.indexes(group)) for group in self.machines]


def with_two_groups(test: Callable[[Bench], Awaitable[None]]) -> Callable[[Path], None]:
    async def main(directory: Path) -> None:
        bench = Bench(directory, groups=(1, 2))
        bench.taker.cpu_seconds = bench.elapsed_seconds
        for group in (1, 2):
            await bench.lead(group)
        await test(bench)
        await bench.stop()

    return lambda tmp_path: run(main(tmp_path))


@with_two_groups
async def test_the_replay_of_all_groups_together_is_bounded(bench: Bench) -> None:
    await bench.commit("++", group=2)
    assert await bench.counts_after(30) == [0, 0]
    await bench.commit("+")
    assert await bench.counts_after(30) == [0, 1]


@with_two_groups
async def test_a_costly_snapshot_waits_for_a_much_longer_replay(bench: Bench) -> None:
    bench.configure(save_seconds=1.0)
    await bench.take()
    await bench.commit("+" * 24)
    assert await bench.counts_after(30) == [1, 0]
    await bench.commit("++")
    assert await bench.counts_after(1) == [2, 0]


@with_two_groups
async def test_plain_writes_lose_a_hundredth_at_most(bench: Bench) -> None:
    bench.taker.schedule = SnapshotSchedule(
        bench.engine.replicas, bench.snapshots, SnapshotSection()
    )
    bench.configure(save_seconds=0.035)
    await bench.take()
    await bench.commit("+++".ljust(1 << 20))
    assert await bench.counts_after(30) == [1, 0]
    await bench.commit("+")
    assert await bench.counts_after(1) == [2, 0]


@with_two_groups
async def test_a_machine_on_disk_has_no_replay_to_shorten(bench: Bench) -> None:
    bench.configure(skips_replay=True)
    await bench.commit("+" * 99)
    assert await bench.counts_after(30) == [0, 0]


@with_two_groups
async def test_a_machines_age_limit_applies_once_even_if_its_group_sleeps(bench: Bench) -> None:
    bench.configure(snapshot_age_seconds=5.0)
    await bench.commit("a")
    await bench.counts_after(1)
    bench.engine.active.clear()
    assert await bench.counts_after(4) == [0, 0]
    assert await bench.counts_after(1) == await bench.counts_after(30) == [1, 0]


@with_two_groups
async def test_early_snapshots_take_a_tenth_of_the_time(bench: Bench) -> None:
    bench.configure(snapshot_age_seconds=1.0, save_seconds=2.0)
    await bench.commit("a")
    await bench.commit("b", group=2)
    assert await bench.counts_after(2) == await bench.counts_after(17) == [1, 0]
    assert await bench.counts_after(1) == [1, 1]


@with_two_groups
async def test_a_failed_early_snapshot_is_repeated_after_a_minute(bench: Bench) -> None:
    bench.configure(error=ValueError("no"))
    await bench.commit("++++")
    await bench.counts_after(1)
    bench.configure(error=None)
    assert await bench.counts_after(58) == [0, 0]
    assert await bench.counts_after(3) == [1, 0]


@with_two_groups
async def test_early_snapshots_neither_hasten_nor_prevent_compaction(bench: Bench) -> None:
    starts: list[int] = []
    for _ in range(8):
        await bench.commit("++++".ljust(512 if len(starts) < 2 else 4))
        await bench.counts_after(1)
        starts.append(bench.first_index())
    assert (bench.indexes(), starts) == ([8, 9], [1] * 8)
    await bench.commit("a" * 2000)
    await bench.counts_after(1)
    assert (bench.indexes(), bench.first_index()) == ([9, 10], 4)
