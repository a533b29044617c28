"""Publishes the number of keys of each group, for metrics, and limits what the counting costs.

Counting the keys of one group takes about 40 µs, and longer under load. So each round counts only
some of the groups.
"""

from collections.abc import Mapping
from typing import Protocol

from rafterd.counters import GroupCounter

PERIOD_SECONDS = 1.0
"""The shortest time between two counts of the same group."""
COUNTS_MAX = 16
"""The greatest number of groups that are counted in one round."""


class Countable(Protocol):
    """The part of the key-value machine that `KeyCounts` uses."""

    @property
    def database_counts(self) -> Mapping[int, tuple[int, int]]:
        """By database, the number of keys, and how many of them have an expiry time."""


class KeyCounts:
    """Writes the key counts of a shard's groups to shared memory, some groups in each round.

    A round is one call of `begin`, and then of `publish` for each group. `outdated` are the groups
    of this round that have changed since their last count.
    """

    def __init__(self) -> None:
        self.outdated: set[int] = set()
        self._counts_left = 0
        self._now_seconds = 0.0
        # By group: when it may be counted again, and the applied index of its last count.
        self._counted: dict[int, tuple[float, int]] = {}

    def begin(self, now_seconds: float) -> None:
        self._now_seconds = now_seconds
        self._counts_left = COUNTS_MAX
        self.outdated.clear()

    def publish(self, group: int, index: int, machine: Countable, words: memoryview) -> None:
        """Count the keys of a group, if it has changed and this round may still count it.

        `index` is the last applied index, and `words` are the words of the group.
        """
        due_seconds, counted_index = self._counted.get(group, (0.0, -1))
        if index == counted_index:
            return
        if not self._counts_left or self._now_seconds < due_seconds:
            self.outdated.add(group)
            return
        self._counts_left -= 1
        self._counted[group] = self._now_seconds + PERIOD_SECONDS, index
        counts = machine.database_counts
        words[GroupCounter.KEYS] = sum(keys for keys, _ in counts.values())
        words[GroupCounter.EXPIRES] = sum(expires for _, expires in counts.values())
        for number, (keys, expires) in counts.items():
            words[GroupCounter.KEYS_OF_DATABASE + number] = keys
            words[GroupCounter.EXPIRES_OF_DATABASE + number] = expires
