"""Follows the load of each group over rounds of reports. Pure."""

from __future__ import annotations

from collections import defaultdict, deque
from typing import Final

from rafter_kv.slot_table import SlotTable
from rafterd.config.schema import ShardingSection
from rafterd.split_policy.links import contended, divided_share
from rafterd.split_policy.reports import REVERSALS_MAX, Figures, Place, Use

SPLIT_ROUNDS: Final = 6
"""Rounds per `sharding.split_seconds`."""
FOLLOWER_COST: Final = 0.5
"""The work of a follower for a write. The leader's work and that for the client each count 1."""
WORK_SHARE_MIN: Final = 0.15
"""A group is hot only if it causes this much of the work of its leading shard."""
CROSS_LOAD_MIN: Final = 5.0
"""Fewer cross-group commands per second never justify a merge."""


class Trend:
    """The recent past of one group. Loads are commands per second."""

    def __init__(self) -> None:
        self.uses: deque[list[Use]] = deque(maxlen=SPLIT_ROUNDS)
        """The samples of the last rounds that had any."""
        self.load = 0.0
        self.partners: dict[int, float] = {}
        """The part of `load` that it shares with each other group."""
        self.cpu = 0.0
        """The cores that its leader uses for it."""
        self.shard_cpus: deque[float] = deque(maxlen=SPLIT_ROUNDS)
        """The cores that its leading shard used in all, in the last rounds."""
        self.peak_cpu = 0.0
        """The slowly decaying maximum of `cpu` since that has been low."""
        self.rounds = 0
        self.idle_rounds = 0
        self.hot_rounds = 0
        self.cross_rounds = 0
        self.low_seconds = 0.0
        self._rests = 0
        self._rests_until_round = 0

    def rest(self, memory_rounds: float) -> None:
        """Pause after shifting load to an existing group, so as not to chase a moving hot spot.

        The pause doubles if the last one ended within `memory_rounds`.
        """
        is_again = self.rounds < self._rests_until_round + memory_rounds
        self._rests = min(self._rests + 1, REVERSALS_MAX) if is_again else 1
        self._rests_until_round = self.rounds + (SPLIT_ROUNDS << self._rests)

    @property
    def is_resting(self) -> bool:
        """Whether the pause of `rest` lasts."""
        return self.rounds < self._rests_until_round

    @property
    def cross_share(self) -> float:
        """The share of cross-group commands in its load."""
        return sum(self.partners.values()) / self.load if self.load else 0.0


def follow(
    trends: dict[int, Trend],
    table: SlotTable,
    figures: Figures,
    settings: ShardingSection,
    seconds: float,
) -> None:
    """Update `trends` with a round that covers `seconds`, and has the leaders of all groups."""
    for group in trends.keys() - table.groups:
        del trends[group]
    for group in table.groups:
        trend = trends.setdefault(group, Trend())
        trend.load, trend.partners = 0.0, defaultdict(float)
    work = _add_loads(trends, table, figures)
    owner = table.group_by_slot.__getitem__
    divided = {
        owner(hub)
        for hub, uses in contended(figures.uses()).items()
        if divided_share(uses, owner) > settings.cross_group_share
    }
    for group, trend in trends.items():
        trend.rounds += 1
        trend.idle_rounds = 0 if trend.load else trend.idle_rounds + 1
        leader = figures.leaders[group]
        share = trend.load / work[leader] if trend.load else 0.0
        trend.cpu = share * figures.cpu(leader)
        trend.shard_cpus.append(figures.cpu(leader))
        is_hot = figures.group_cpu(leader) >= settings.split_cpu and share >= WORK_SHARE_MIN
        trend.hot_rounds = _counted(trend.hot_rounds, is_hot)
        least = max(CROSS_LOAD_MIN, settings.cross_group_share * trend.load)
        is_crossed = group in divided or sum(trend.partners.values()) > least
        trend.cross_rounds = _counted(trend.cross_rounds, is_crossed)
        if trend.cpu < settings.merge_cpu and not is_hot:
            trend.low_seconds += seconds
            decay = 0.5 ** (seconds / settings.merge_seconds)
            trend.peak_cpu = max(trend.cpu, trend.peak_cpu * decay)
        else:
            trend.low_seconds = trend.peak_cpu = 0.0


def _counted(rounds: int, is_so: bool) -> int:
    """Count toward SPLIT_ROUNDS. A single exception delays the count without restarting it."""
    return min(rounds + 1, SPLIT_ROUNDS) if is_so else max(0, rounds - 2)


def _add_loads(trends: dict[int, Trend], table: SlotTable, figures: Figures) -> dict[Place, float]:
    """Assign the samples to groups, and return the work of each shard."""
    owners = table.group_by_slot
    work = dict.fromkeys(figures.reports, 0.0)
    writes = dict.fromkeys(trends, 0.0)
    uses: dict[int, list[Use]] = defaultdict(list)
    for place, report in figures.reports.items():
        for use in report.uses:
            work[place] += use.load
            groups = [*dict.fromkeys([owners[slot] for slot in use.slots])]
            load = use.load / len(groups)
            for at, group in enumerate(groups):
                uses[group].append(use)
                trends[group].load += load
                writes[group] += load * use.is_write
                if len(groups) > 1:
                    trends[group].partners[groups[at - 1]] += load
    for group, found in uses.items():
        trends[group].uses.append(found)
        for place in figures.replicas[group]:
            is_leader = place == figures.leaders[group]
            work[place] += trends[group].load if is_leader else FOLLOWER_COST * writes[group]
    return work
