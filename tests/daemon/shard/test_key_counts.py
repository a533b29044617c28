"""The key counts: only changed groups are counted, some in each round."""

from __future__ import annotations

from rafterd.counters import GroupCounter
from rafterd.multiraft.shared import SharedState
from rafterd.shard.key_counts import COUNTS_MAX, PERIOD_SECONDS, KeyCounts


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
        counts.publish(group.group, group.index, group, group.words)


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
