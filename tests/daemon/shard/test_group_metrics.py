"""The counters of a shard's groups, over a whole shard on a loop of the test."""

from __future__ import annotations

from pathlib import Path
from typing import Any, cast

from rafter_core.sessions.batch import Batch
from rafter_storage.errors import CorruptionError, Damage
from rafterd.counters import Counter, GroupCounter
from rafterd.multiraft.routing.requests import Request
from rafterd.multiraft.shared import SharedState
from rafterd.shard.group_metrics import COUNTS_MAX, PERIOD_SECONDS, KeyCounts
from tests.daemon.engine_bench import run
from tests.daemon.shard_kit import RunningServices, make_config
from tests.support.waiting import until


def test_keys_and_sessions_are_counted_until_the_group_is_out_of_service(tmp_path: Path) -> None:
    async def main() -> None:
        async with RunningServices(make_config(tmp_path, groups=2)) as running:
            await running.lead()
            services, counters = running.services, running.shared.counter_words(0)
            for group in (1, 2):
                batch = Batch(group, 5, 1, 1, [[b"SET", b"k%d" % group, b"v"]])
                services.host.services[group].submit(Request(batch, group, 1, None))
            await until(lambda: all(running.machine(group).key_count for group in (1, 2)))
            services.publish()
            assert counters[Counter.SESSIONS] == 2
            assert counters[Counter.PROPOSALS_PENDING] == 0
            assert [running.shared.get_group(group, GroupCounter.KEYS) for group in (1, 2)] == [
                1,
                1,
            ]
            damage = CorruptionError(Damage(tmp_path, 0, "bad checksum"), 1)
            services.engine.condemn(services.engine.replicas[1], damage)
            services.publish()
            assert counters[Counter.SESSIONS] == 1

    run(main())


class Group:
    """A group that is written to, and says how often it was counted."""

    def __init__(self, shared: SharedState, group: int) -> None:
        self.group = group
        self.words = shared.group_words(group)
        self.counts = 0
        self.keys = 0
        self.index = 0

    @property
    def database_counts(self) -> dict[int, tuple[int, int]]:
        self.counts += 1
        return {0: (self.keys, self.keys // 2), 3: (1, 0)}

    def write(self) -> None:
        self.index += 1
        self.keys += 2


def look(counts: KeyCounts, groups: list[Group], now_seconds: float) -> None:
    counts.begin(now_seconds)
    for group in groups:
        counts.publish(group.group, group.index, cast("Any", group), group.words)


def test_a_changed_group_is_counted_at_most_once_in_each_period() -> None:
    counts, shared = KeyCounts(), SharedState(1, 1)
    group = Group(shared, 1)
    for tenth in range(100):
        group.write()
        look(counts, [group], 5.0 + tenth / 10 * PERIOD_SECONDS)
    assert group.counts == 10
    assert counts.outdated == {1}
    look(counts, [group], 100.0)
    assert counts.outdated == set()
    assert shared.get_group(1, GroupCounter.KEYS) == group.keys + 1 == 201
    assert shared.get_group(1, GroupCounter.EXPIRES) == 100
    of_database = [shared.group_words(1)[GroupCounter.KEYS_OF_DATABASE + n] for n in range(5)]
    assert of_database == [200, 0, 0, 1, 0]
    look(counts, [group], 200.0)
    assert group.counts == 11


def test_many_groups_take_turns() -> None:
    count = 3 * COUNTS_MAX
    counts, shared = KeyCounts(), SharedState(1, count)
    groups = [Group(shared, number) for number in range(1, count + 1)]
    for turn in range(1, 4):
        look(counts, groups, 5.0 + turn / 100)
        assert sum(group.counts for group in groups) == turn * COUNTS_MAX
        assert len(counts.outdated) == count - turn * COUNTS_MAX
