"""During long work, Raft continues and no entry is visible half applied."""

from __future__ import annotations

from collections.abc import Generator
from pathlib import Path

import pytest

from rafter_core import Change, ChangeKind, ConfChange, Entry, EntryKind, MessageKind, Update
from rafter_core.conf_change import encode
from rafter_core.slices import STEPS_PER_TURN
from rafter_storage.group_log import GroupLog
from rafterd.multiraft.engine.engine import APPLY_SECONDS, REST_SECONDS_MAX, REST_TURNS_MAX
from rafterd.multiraft.engine.replica import APPLIED_BYTES_MAX, DEFERRED_BYTES_MIN, LOG_START
from rafterd.multiraft.snapshot.service import Recovered
from tests.daemon.engine_bench import EngineBench, Handler, Journal, entry, run, take_in, turns
from tests.support.waiting import until

APPEND = MessageKind.APPEND
HEARTBEAT = MessageKind.HEARTBEAT
HEARTBEAT_RESPONSE = MessageKind.HEARTBEAT_RESPONSE

LARGE = b"x" * (APPLIED_BYTES_MAX + 1)
LONG = b"a small one that takes long"


class SlowJournal(Journal):
    """Takes a turn of the loop for each slice of a large entry, until the test lets it end."""

    def __init__(self) -> None:
        super().__init__()
        self.slices = 0
        self.may_end = False

    def update_incrementally(self, update: Update) -> Generator[int, None, object]:
        """Apply a large entry."""
        while not self.may_end:
            self.slices += 1
            yield STEPS_PER_TURN
        return self.update([update])[0]


class StoppingJournal(SlowJournal):
    """Finds out within an entry that it takes long."""

    stops = 0

    def update(self, updates: list[Update]) -> list[object]:
        """Apply entries, up to one that takes long."""
        for count, update in enumerate(updates):
            if update.payload == LONG and not self.may_end:
                self.stops += 1
                return [*super().update(updates[:count])]
        return super().update(updates)


class BriefJournal(StoppingJournal):
    """Needs a single slice for the rest of the entry."""

    def update_incrementally(self, update: Update) -> Generator[int, None, object]:
        self.may_end = True
        return super().update_incrementally(update)


class SlowBench(EngineBench):
    """A group whose machine is slow with large entries."""

    machine: SlowJournal
    make_machine: type[SlowJournal] = SlowJournal

    def start_machine(self, log: GroupLog) -> Recovered[Journal]:
        self.machine = self.make_machine()
        return Recovered(self.machine, LOG_START, None)


class StoppingBench(SlowBench):
    """A group whose machine stops within entries that take long."""

    make_machine = StoppingJournal


class LateBench(StoppingBench):
    """Groups for which a round never has enough time. A slice takes `slice_seconds`."""

    slice_seconds = 0.0

    def elapsed_seconds(self) -> float:
        machines = [each for each in self.machines.values() if isinstance(each, StoppingJournal)]
        return sum(
            APPLY_SECONDS * (each.stops + len(each.updates)) + self.slice_seconds * each.slices
            for each in machines
        )

    async def commit_long(self) -> None:
        """Have the next round stop within an entry of each group; its log has that entry."""
        for group in self.machines:
            self.hear(2, APPEND, group, term=1, entries=[entry(1, 1, LONG)])
        await self.settle()
        for group in self.machines:
            self.hear(2, HEARTBEAT, group, term=1, commit=1)


class BriefBench(LateBench):
    make_machine = BriefJournal


async def begin_large(bench: SlowBench) -> None:
    """Let a follower begin with a large entry, and have a small one behind it."""
    entries = [entry(1, 1, b"a"), entry(1, 2, LARGE), entry(1, 3, b"c")]
    bench.hear(2, APPEND, term=1, entries=entries, commit=3)
    await until(lambda: bench.machine.slices > 3)


def test_heartbeats_are_answered_while_a_large_entry_is_applied(tmp_path: Path) -> None:
    async def main() -> None:
        bench = SlowBench(tmp_path)
        await begin_large(bench)
        bench.forget()
        bench.hear(2, HEARTBEAT, term=1, commit=3)
        await until(lambda: HEARTBEAT_RESPONSE in bench.post.kinds())
        assert bench.machine.payloads == [b"a"], "it is under way, and what is behind it waits"
        assert bench.replica().applied == LOG_START
        bench.machine.may_end = True
        await until(lambda: bench.replica().node.applied == 3)
        assert bench.machine.payloads == [b"a", LARGE, b"c"]
        bench.close()

    run(main())


def test_a_call_between_entries_never_runs_within_one(tmp_path: Path) -> None:
    async def main() -> None:
        bench = SlowBench(tmp_path)
        replica = bench.replica()
        states: list[tuple[int, int]] = []

        def look() -> None:
            states.append((replica.applied.index, len(bench.machine.updates)))

        replica.call_between_entries(look)
        await begin_large(bench)
        replica.call_between_entries(look)
        await turns()
        assert states == [(0, 0)]
        bench.machine.may_end = True
        await until(lambda: len(states) == 2)
        assert states == [(0, 0), (3, 3)]
        bench.close()

    run(main())


@pytest.mark.parametrize("before", [[], [b"a"]])
def test_a_suspended_entry_is_finished_incrementally(tmp_path: Path, before: list[bytes]) -> None:
    """Later entries, membership changes and reads wait for it."""

    async def main() -> None:
        bench = StoppingBench(tmp_path)
        replica = bench.replica()
        payloads = [*before, LONG, b"c"]
        entries = [entry(1, index, payload) for index, payload in enumerate(payloads, 1)]
        change = ConfChange((Change(ChangeKind.ADD_LEARNER, 4),), context=b"change")
        kind = EntryKind.CONFIG_CHANGE_V2
        entries.append(Entry(1, len(entries) + 1, kind, encode(change)))
        bench.hear(2, APPEND, term=1, entries=entries, commit=len(entries))
        await until(lambda: bench.machine.slices > 3)
        states: list[int] = []
        replica.call_between_entries(lambda: states.append(len(bench.machine.payloads)))
        await turns()
        assert bench.machine.payloads == before
        assert replica.applied == LOG_START
        assert not states
        assert not replica.changes
        bench.machine.may_end = True
        await until(lambda: replica.node.applied == len(entries))
        assert bench.machine.payloads == payloads
        assert [*replica.changes] == [b"change"]
        assert states[0] > len(before)
        bench.close()

    run(main())


def test_groups_for_which_a_round_had_no_time_are_in_the_next_round_together(
    tmp_path: Path,
) -> None:
    async def main() -> None:
        bench = BriefBench(tmp_path, groups=(1, 2, 3))
        applied: set[int] = set()
        machines = bench.machines.values()
        bench.owner.after_round = lambda: applied.add(sum(len(each.updates) for each in machines))
        await bench.commit_long()
        await until(lambda: 3 in applied)
        assert applied == {0, 3}
        bench.close()

    run(main())


@pytest.mark.parametrize(
    ("slice_seconds", "slices_max"), [(0.0, REST_TURNS_MAX + 1), (REST_SECONDS_MAX, 1)]
)
def test_a_round_waits_only_once_and_briefly_for_long_work(
    tmp_path: Path, slice_seconds: float, slices_max: int
) -> None:
    async def main() -> None:
        bench = LateBench(tmp_path)
        bench.slice_seconds = slice_seconds
        slices: list[int] = []
        bench.owner.after_round = lambda: slices.append(bench.machine.slices)
        await bench.commit_long()
        await until(lambda: any(slices))
        assert min(filter(None, slices)) <= slices_max
        slices.clear()
        before = bench.machine.slices
        bench.forget()
        bench.hear(2, HEARTBEAT, term=1, commit=1)
        await until(lambda: HEARTBEAT_RESPONSE in bench.post.kinds())
        assert slices[0] <= before + 1
        bench.close()

    run(main())


def test_a_snapshot_is_installed_when_the_entry_in_flight_has_ended(tmp_path: Path) -> None:
    async def main() -> None:
        bench = SlowBench(tmp_path)
        handler = bench.engine.snapshots = Handler()
        await begin_large(bench)
        take_in(bench, 9)
        await bench.settle()
        assert handler.asked == []
        assert bench.replica().is_installing
        bench.machine.may_end = True
        await until(lambda: handler.asked)
        assert [snapshot.index for snapshot in handler.asked] == [9]
        assert not bench.fatal
        bench.close()

    run(main())


def test_an_entry_that_cannot_be_applied_in_slices_stops_the_shard(tmp_path: Path) -> None:
    class Broken(SlowJournal):
        def update_incrementally(self, update: Update) -> Generator[int, None, object]:
            yield 1
            raise ValueError("of a newer version")

    async def main() -> None:
        bench = SlowBench(tmp_path)
        bench.replica().machine = Broken()
        bench.hear(2, APPEND, term=1, entries=[entry(1, 1, LARGE)], commit=1)
        await until(lambda: bench.fatal)
        assert [str(error) for error in bench.fatal] == ["of a newer version"]
        bench.close()

    run(main())


def test_a_large_entry_of_a_machine_without_slices_is_applied_at_once(tmp_path: Path) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path)
        bench.hear(2, APPEND, term=1, entries=[entry(1, 1, LARGE), entry(1, 2)], commit=2)
        await until(lambda: bench.replica().node.applied == 2)
        assert bench.machines[1].payloads == [LARGE]
        bench.close()

    run(main())


def test_a_follower_stores_new_entries_before_it_applies_many_bytes(
    tmp_path: Path,
) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path)
        bench.hear(2, APPEND, term=1, entries=[entry(1, 1, bytes(DEFERRED_BYTES_MIN))])
        await bench.settle()
        bench.hear(2, APPEND, term=1, index=1, log_term=1, entries=[entry(1, 2, b"b")], commit=1)
        await turns(1)
        assert bench.engine.is_writing
        assert bench.replica().node.applied == 0
        await until(lambda: bench.replica().node.applied == 1)
        bench.close()

    run(main())
