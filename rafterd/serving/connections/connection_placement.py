"""Decides which shards of a node serve its client connections. Pure and deterministic.

The work of a group cannot move, and that of a connection can. So a busy shard passes connections
to shards with spare CPU until their loads are level, which leaves none to a shard that its groups
saturate. While one shard can serve the whole node, that of the only group *gathers* them instead,
since forwarding adds latency and CPU time.

Every shard decides about its own connections, from the loads that all of them publish.
"""

from collections.abc import Collection, Mapping
from typing import Final

from rafterd.mailboxes import Load

BUSY: Final = 0.85
"""The part of a core from which a shard passes connections on."""
BUSY_SAMPLES: Final = 2
"""How many samples in a row a shard must be busy, also between two moves."""
GAP: Final = 0.1
"""A shard takes connections only from one that is busier by this much."""
FITTING: Final = 0.7
"""Shards that are less busy than this in sum fit into one."""
IDLE: Final = 0.03
"""A shard without work stays below this."""
HOLD_SAMPLES_MIN: Final = 3
HOLD_SAMPLES_MAX: Final = 512
MEMORY_SAMPLES: Final = 60
"""If a shard is overloaded this soon after accepting connections again, its backoff doubles."""
GROUP_SHARE: Final = 1 / 3
"""The part of a saturated node's CPU time that its groups are expected to need."""
_HOME_ADVANTAGE: Final = 1.25


class Placement:
    """The decisions of one shard, from one sample per second.

    A shard that has passed connections on takes none for a time, its *hold*. That doubles whenever
    taking them proves wrong, so loads near a threshold do not keep connections moving.
    """

    def __init__(self) -> None:
        self.gathers = False
        """Whether the shard asks for the connections of all others."""
        self._is_spread = False
        self._hold = HOLD_SAMPLES_MIN
        self._busy = self._fitting = 0
        self._since_relief = HOLD_SAMPLES_MAX + MEMORY_SAMPLES

    @property
    def takes(self) -> bool:
        """Whether busier shards may pass connections to this one."""
        return self._since_relief >= self._hold

    def may_gather(self, is_home: bool) -> None:
        """Record whether the shard has the only group, and space for all connections."""
        self.gathers = is_home and not self._is_spread

    def sample(
        self, own: Load, others: Mapping[int, Load], count: int, has_free_core: bool
    ) -> list[int]:
        """Return a target for each of the `count` movable connections that should leave.

        Ending the gathering costs CPU time, so it needs a free core.
        """
        self._since_relief += 1
        self._busy = self._busy + 1 if own.busy >= BUSY else 0
        total = sum(load.busy for load in (own, *others.values()) if load.busy > IDLE)
        self._fitting = self._fitting + 1 if total < FITTING else 0
        if self._fitting >= self._hold:
            self._is_spread = False
        if self._busy < BUSY_SAMPLES or (self.gathers and not has_free_core):
            return []
        targets = levelling_targets(own, others, count)
        if targets or self.gathers:
            if self.takes:
                is_soon = self._since_relief < self._hold + MEMORY_SAMPLES
                self._hold = min(2 * self._hold, HOLD_SAMPLES_MAX) if is_soon else HOLD_SAMPLES_MIN
            self._is_spread, self.gathers = True, False
            self._busy = self._since_relief = 0
        return targets


def levelling_targets(own: Load, others: Mapping[int, Load], count: int) -> list[int]:
    """Return where a busy shard's connections go, if all busy shards level the load with it.

    The number is rounded down, so a connection that saturates a shard by itself stays.
    """
    cooler = {
        shard: load.busy
        for shard, load in others.items()
        if load.takes and load.busy <= own.busy - GAP
    }
    if not cooler or not own.movable:
        return []
    busy = [own, *(load for at, load in others.items() if load.busy >= BUSY and at not in cooler)]
    level, high = 0.0, own.busy
    while high - level > 0.001:
        middle = (level + high) / 2
        spare = sum(max(0.0, middle - each) for each in cooler.values())
        if spare < sum(_surplus(load, middle) for load in busy):
            level = middle
        else:
            high = middle
    share = _surplus(own, level) / own.movable
    if share == 1:  # the others will be busier once this shard is relieved
        high += GAP
    weights = {shard: high - each for shard, each in cooler.items() if each < high}
    given, targets = dict.fromkeys(weights, 0), []
    for _ in range(int(count * share)):
        targets.append(min(weights, key=lambda shard: (given[shard] + 0.5) / weights[shard]))
        given[targets[-1]] += 1
    return targets


def _surplus(load: Load, level: float) -> float:
    return min(load.movable, max(0.0, load.busy - level))


def first_shard(
    own: int,
    loads: Mapping[int, Load],
    counts: Mapping[int, int],
    group_shards: Collection[int],
    shards: int,
) -> int:
    """Return the shard, among those in `loads`, for a connection that `own` has accepted.

    Each gets connections in proportion to the CPU time that its groups leave. A pool often connects
    before there is any load, so the groups count with at least what they would need at saturation.
    """
    expected = GROUP_SHARE * shards / len(group_shards)

    def crowding(shard: int) -> float:
        groups = max(loads[shard].groups / BUSY, expected if shard in group_shards else 0.0)
        spare = max(1 - groups, 1e-6) * (_HOME_ADVANTAGE if shard == own else 1)
        return (counts[shard] + 1) / spare

    return min(loads, key=crowding, default=own)
