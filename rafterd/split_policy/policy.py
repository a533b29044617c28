"""Decides when groups split and merge. Pure and deterministic.

The leader of group 0 gives `Policy.decide` a *round* of figures from all shards, six times in
`split_seconds`. The answer is nothing, a *move* of slots from one group to another, or the obstacle
to a move. The caller carries a move out as a migration.

- A *trend* is the recent past of one group (`trends.py`). It makes the group a *candidate* for a
  *reason*: LOAD or SIZE for a split, CROSS or LOW for a merge.
- A *use* is a sampled operation with its slots. A split cuts the slots so that few uses cross the
  cut (`cuts.py`), since those would become cross-group commands.
- The *plan* is the move in progress. If the target has too little free space to take it at once, it
  goes in *steps*.
- A *trial* compares the rate and latency of each command after a split with those before it.
- The *history* has the last decision and the counters for backing off. All shards keep a copy, so
  it survives a change of leader. Trends, plan and trial do not.

A round does the first of these that applies: wait, if a group has no leader or the last migration
was aborted a short while ago; take the next step of the plan; judge the trial; examine the
candidate that was examined least recently. `relieve` is a separate entry for nodes that lack
memory.

Every move costs a migration, and a split can make things worse, so these rules prevent oscillation:

- A reason must last for several rounds, and `decide` begins no other move during a trial.
- A split must stay far from the reason to merge (`CROSS_MARGIN`), and a merge for low load far from
  the reasons to split (`_stays_low`).
- Each setback has a counter in the history, and doubles a waiting time up to a limit: `failures`
  for aborted migrations, `reversals` for splits and merges that follow each other soon, and
  `undone` for harmful splits.

Example, with the default settings: the shard that leads group 1 spends 0.9 cores on it, and another
shard is idle. After six such rounds of 5 s, group 1 is a candidate for LOAD, and up to half of its
load moves to a group on the idle shard. Suppose that GET then falls from 50,000 calls a second at
1.0 ms to 40,000 at 1.3 ms. Both are worse by more than the factor `WORSE`, so six rounds later the
trial makes a plan to move the slots back, and no group is split for load or size for an hour.

docs/internals/sharding-policy.md lists the conditions and limits for operators.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Sequence
from itertools import chain
from statistics import fmean
from typing import Final, NamedTuple

from msgspec.structs import replace

from rafterd.config.schema import ShardingSection
from rafterd.split_policy.cuts import PART_MIN, best_cut, linked_share, slot_loads, slots_of
from rafterd.split_policy.free_space import NoSpaceError, capacity_bytes, fitted, within
from rafterd.split_policy.links import fixed_slots, has_open_hub, linked_slots, remembered
from rafterd.split_policy.moves import Move, slot_sizes
from rafterd.split_policy.relief import MEMORY, Relief, relieving_move
from rafterd.split_policy.reports import (
    NOTE_LENGTH_MAX,
    REVERSALS_MAX,
    Figures,
    History,
    Place,
    Use,
    newest,
    thinned,
)
from rafterd.split_policy.targets import Cluster, Target, coolest_places, new_target, usable_nodes
from rafterd.split_policy.trends import SPLIT_ROUNDS, Trend, follow

LOAD: Final = "high load"
SIZE: Final = "size"
CROSS: Final = "cross-group commands"
LOW: Final = "low load"
UNDO: Final = "harmful split"
_SPLITS: Final = (LOAD, SIZE, MEMORY)

CROSS_COST: Final = 10
"""A cross-group commit that is not shared costs about this many commands within a group."""
CROSS_MARGIN: Final = 3
"""A split must stay this factor below the cross-group share that leads to a merge."""
COOLER: Final = 0.75
"""A target shard uses at most this part of the CPU time of the source."""
FORWARDING_MAX: Final = 0.8
"""A shard whose connections take this much of a core limits their rate, whatever the groups."""
RANGES_MAX: Final = 2048
USES_MIN: Final = 32
USES_MAX: Final = 1024
"""The samples that a split rests on."""
UNDONE_WAIT: Final = 120
"""After a split was undone, the next waits this many times `split_seconds`: an hour by default."""
PERIODIC_WAIT: Final = 144
"""A periodic load must stay low this many times `merge_seconds`: three days by default."""
_STALLS_MAX: Final = 10 * SPLIT_ROUNDS
_PARTNERS_MAX: Final = 16
_NO_CPU: Final = "no other shard has free CPU"

RATE_MIN: Final = 20.0
"""Commands with fewer calls per second are not compared."""
WORSE: Final = 1.15
"""The factor by which the rate or the latency of a command must change to count."""
_MUCH_WORSE: Final = 2.0
_ROUNDS_MIN: Final = 2


class Decision(NamedTuple):
    """What to do about a group and why: a move, or the obstacle to one. `facts` are for the log."""

    group: int
    reason: str
    outcome: Move | str
    facts: dict[str, float]


class Policy:
    """The automatic policy. Give it a round of figures about every `period_seconds`."""

    def __init__(self, settings: ShardingSection) -> None:
        self.period_seconds = settings.split_seconds / SPLIT_ROUNDS
        self._settings = settings
        self._trends: dict[int, Trend] = {}
        self._history = History()
        self._history_seconds = 0.0
        # By reason and group: when it was last considered.
        self._tried: dict[tuple[str, int], float] = {}
        self._measurements: deque[Measurement] = deque(maxlen=SPLIT_ROUNDS // 2)
        # The multi-step move in progress, and the rounds in which it has not advanced.
        self._plan: Move | None = None
        self._stalls = 0
        self._trial: Trial | None = None

    def history(self, now_seconds: float) -> History:
        """Return what another leader needs to continue the backoff."""
        return self._history.aged(now_seconds - self._history_seconds)

    def forget_move(self) -> None:
        """Neither continue nor undo the last move: the operator has taken over."""
        self._plan = self._trial = None

    @property
    def patience_seconds(self) -> float:
        """How long after the last command or migration a decision may still be made."""
        merging = 4 * self._merge_seconds if len(self._trends) > 1 else 0
        return merging + 2 * self._retry_seconds

    @property
    def _low_seconds(self) -> float:
        """How long a load must stay low for a merge: `merge_seconds`, doubled for reversals."""
        return self._settings.merge_seconds * (1 << min(self._history.reversals, 3))

    @property
    def _merge_seconds(self) -> float:
        if self._history.is_periodic:
            return PERIODIC_WAIT * self._settings.merge_seconds
        return self._low_seconds

    @property
    def _retry_seconds(self) -> float:
        """How long to wait after an aborted migration; it doubles with each further one."""
        return self._settings.split_seconds * (2 << min(self._history.failures, REVERSALS_MAX))

    def decide(self, cluster: Cluster, now_seconds: float, seconds: float) -> Decision | None:
        """Take figures that cover the last `seconds`. The caller starts the move, if there is one.

        One candidate is examined per call, in turn, which bounds the work.
        """
        table, figures = cluster.table, cluster.figures
        history = self._recall(figures, now_seconds)
        if figures.leaders.keys() != {*table.groups}:
            return None
        follow(self._trends, table, figures, self._settings, seconds)
        self._measurements.append(Measurement(figures))
        if history.epoch == table.epoch and history.age_seconds < self._retry_seconds:
            return None  # the last migration was aborted
        decision = self._next_step(cluster) or self._judge(cluster)
        if decision is None and self._trial is None:
            decision = self._examine(cluster, now_seconds)
        return decision and self._noted(decision)

    def relieve(self, cluster: Cluster, wanted: Sequence[Relief], now_seconds: float) -> Decision:
        """Return the first possible move for some `reliefs`, or else the first obstacle.

        Refused writes are worse than slow ones. So this neither observes the load first, nor backs
        off, nor keeps keys together, and the move is not undone.
        """
        self._recall(cluster.figures, now_seconds)
        linked, declined = linked_slots(self._history.links), []
        for relief in wanted:
            facts = {"short_node": relief.node, "fill": cluster.room.fill(relief.node)}
            facts["expected_growth"] = cluster.room.growth
            try:
                outcome = relieving_move(cluster, relief, linked)
                if isinstance(outcome, Move):
                    step = _fitted(cluster, outcome)
                    self.forget_move()
                    moved = _described(cluster, step)
                    self._history = replace(self._history, moved=moved, declined="")
                    self._record_step(cluster.table.epoch, MEMORY)
                    return Decision(relief.group, MEMORY, step, facts)
            except NoSpaceError as error:
                outcome = str(error)
            declined.append(Decision(relief.group, MEMORY, outcome, facts))
        return self._noted(declined[0])

    def _recall(self, figures: Figures, now_seconds: float) -> History:
        """Adopt the newest history, and add a round to it."""
        copies = (report.history for report in figures.reports.values())
        history = newest([self.history(now_seconds), *copies])
        links = remembered(history.links, figures.uses(), history.clock_seconds)
        self._history = replace(history, rounds=history.rounds + 1, links=links)
        self._history_seconds = now_seconds
        return self._history

    def _noted(self, decision: Decision) -> Decision:
        if isinstance(decision.outcome, str):
            action = "split" if decision.reason in _SPLITS else "merge"
            text = f"Declined to {action} group {decision.group} ({decision.reason}): "
            text += decision.outcome
            self._history = replace(self._history, declined=text[:NOTE_LENGTH_MAX])
        return decision

    def _next_step(self, cluster: Cluster) -> Decision | None:
        """Continue a move that free space has divided into steps."""
        plan, table = self._plan, cluster.table
        if plan is None:
            return None
        left = tuple(slot for slot in plan.slots if table.group_by_slot[slot] == plan.source)
        has_failed = len(left) == len(plan.slots) and plan.reason != UNDO
        if has_failed or plan.target not in table.groups:
            self._plan = self._trial = None
            return None
        if not left or self._stalls >= _STALLS_MAX:
            self._plan = None
            return None
        try:
            step = _fitted(cluster, plan._replace(slots=left, nodes=()))
        except NoSpaceError as error:
            self._stalls += 1
            return Decision(plan.source, plan.reason, str(error), {})
        self._record_step(table.epoch, plan.reason)
        self._stalls = self._history.failures * _STALLS_MAX // 3
        return Decision(plan.source, plan.reason, step, {"slots_left": len(left)})

    def _judge(self, cluster: Cluster) -> Decision | None:
        """Observe the last split, and move its slots back if it has done harm."""
        trial, history = self._trial, self._history
        if trial is None or (harm := trial.judge(self._measurements[-1])) is None:
            return None
        self._trial, move = None, trial.move
        if not harm:
            self._history = replace(history, undone=0)
            return None
        wait_seconds = self._settings.split_seconds * (UNDONE_WAIT << history.undone)
        self._history = replace(
            history,
            undone=min(history.undone + 1, REVERSALS_MAX),
            retry_seconds=history.clock_seconds + wait_seconds,
            moved=f"Undid the split of group {move.source}: {harm}"[:NOTE_LENGTH_MAX],
            declined="",
        )
        self._plan, self._stalls = Move(move.target, move.source, move.slots, reason=UNDO), 0
        return self._next_step(cluster)

    def _examine(self, cluster: Cluster, now_seconds: float) -> Decision | None:
        figures, candidates = cluster.figures, self._candidates(cluster)
        if not candidates:
            return None
        reason, group = min(candidates, key=lambda each: self._tried.get(each, -1.0))
        self._tried[reason, group] = now_seconds
        trend = self._trends[group]
        facts = {
            "shard_cpu": figures.cpu(figures.leaders[group]),
            "group_cpu": trend.cpu,
            "commands_per_second": round(trend.load),
            "cross_group_share": trend.cross_share,
            "group_bytes": figures.sizes[group],
        }
        plan = self._split if reason in (LOAD, SIZE) else self._merge
        try:
            outcome = plan(cluster, group, reason, facts)
            if isinstance(outcome, Move):
                whole, outcome = outcome, _fitted(cluster, outcome)
                self._begin(cluster, whole)
                facts["reversals"] = self._history.reversals
        except NoSpaceError as error:
            outcome = str(error)
        return None if outcome is None else Decision(group, reason, outcome, facts)

    def _candidates(self, cluster: Cluster) -> list[tuple[str, int]]:
        history, settings, sizes = self._history, self._settings, cluster.figures.sizes
        hold_seconds = settings.split_seconds * (4 << history.reversals)
        may_split = history.reason != CROSS or history.age_seconds >= hold_seconds
        found = []
        for group, trend in self._trends.items():
            if trend.cross_rounds == SPLIT_ROUNDS:
                found.append((CROSS, group))
            elif may_split and trend.hot_rounds == SPLIT_ROUNDS and not trend.is_resting:
                found.append((LOAD, group))
            elif trend.low_seconds >= self._merge_seconds:
                found.append((LOW, group))
            is_large = sizes[group] > settings.group_bytes_max
            if may_split and is_large and trend.rounds >= SPLIT_ROUNDS:
                found.append((SIZE, group))
        return found

    def _record_step(self, epoch: int, reason: str) -> None:
        """Note a migration that starts from the slot table of `epoch`.

        If the last one started from the same table, it has moved nothing, and counts as a failure.
        """
        last = self._history
        failures = last.failures + 1 if last.epoch == epoch else 0
        self._history = replace(
            last, epoch=epoch, failures=failures, reason=reason, age_seconds=0.0
        )
        self._measurements.clear()

    def _begin(self, cluster: Cluster, move: Move) -> None:
        """Make a move the plan, begin its trial if it is a split, and update the backoff."""
        last, is_split = self._history, move.reason in (LOAD, SIZE)
        reversals = last.reversals
        if last.reason and is_split != (last.reason in _SPLITS):
            is_soon = last.age_seconds < 2 * self._low_seconds
            reversals = min(reversals + 1, REVERSALS_MAX) if is_soon else 0
        has_returned = (last.reason, move.reason) == (LOW, LOAD) and (
            last.age_seconds < PERIODIC_WAIT * self._settings.merge_seconds
        )
        self._history = replace(
            last,
            reversals=reversals,
            is_periodic=has_returned or (last.is_periodic and move.reason != LOW),
            moved=_described(cluster, move),
            declined="",
        )
        self._plan, self._stalls = move, 0
        if is_split:
            self._trial = Trial(move, [*self._measurements])
        self._record_step(cluster.table.epoch, move.reason)
        source, target = self._trends[move.source], self._trends.setdefault(move.target, Trend())
        if is_split:
            target.uses = target.uses or source.uses.copy()
            if not move.nodes:
                source.rest(2 * self._low_seconds / self.period_seconds)
            source.hot_rounds = target.hot_rounds = 0
            source.low_seconds = target.low_seconds = 0.0
        else:
            target.peak_cpu += source.peak_cpu

    # Splits -----------------------------------------------------------------------------------

    def _split(
        self, cluster: Cluster, group: int, reason: str, facts: dict[str, float]
    ) -> Move | str | None:
        """Return the move that splits a group, or the obstacle. Adds to `facts`."""
        table, figures, trend = cluster.table, cluster.figures, self._trends[group]
        uses = thinned([*chain.from_iterable(trend.uses)], USES_MAX)
        if trend.idle_rounds >= SPLIT_ROUNDS:  # a bulk load that has ended ties nothing together
            uses = [Use(u.load, u.is_write, u.slots[:1]) if u.is_pipeline else u for u in uses]
        if obstacle := self._split_obstacle(cluster, group, uses):
            return obstacle
        found = self._split_target(cluster, group, reason)
        if isinstance(found, str):
            return found
        place, target = found
        facts["target_cpu"] = figures.cpu(place)
        facts["free_cores"] = figures.reports[place].free_cores
        slots = slots_of(table, group)
        weights, part = slot_sizes(table, figures.sizes, figures.large), 0.5
        if reason == LOAD:
            gap = figures.group_cpu(figures.leaders[group]) - figures.group_cpu(place)
            weights, part = slot_loads(slots, uses), min(part, max(PART_MIN, gap / 2 / trend.cpu))
        facts["multi_slot_share"] = linked_share(uses)
        cut = best_cut(slots, weights, part, uses, fixed_slots(self._history.links))
        if cut is None:
            return "one slot dominates it, or its keys are used together"
        facts["moved_share"], facts["expected_cross_group_share"] = cut.part, cut.cross_share
        if cut.cross_share > self._settings.cross_group_share / CROSS_MARGIN:
            return "its keys are used together"
        return Move(group, target.group, cut.slots, 0, target.nodes, reason)

    def _split_obstacle(self, cluster: Cluster, group: int, uses: list[Use]) -> str:
        table, history = cluster.table, self._history
        if len(uses) < USES_MIN:
            return "too few commands were sampled to tell which keys are used together"
        if len(table.ranges) >= RANGES_MAX:
            return f"the slot table has {len(table.ranges)} ranges"
        if sum(use.load for use in uses if use.is_pipeline) > sum(use.load for use in uses) / 3:
            return "its keys are used together in pipelines; see client.pipeline_order"
        if self._settings.cross_group_share < 1 and has_open_hub(
            history.links, slots_of(table, group)
        ):
            return "its keys are used together, as by a job queue without a hash tag"
        if (left_seconds := history.retry_seconds - history.clock_seconds) > 0:
            return f"the last split was undone; the next may come in {left_seconds:,.0f} s"
        return ""

    def _split_target(
        self, cluster: Cluster, group: int, reason: str
    ) -> tuple[Place, Target] | str:
        """Return the shard and the group that a split should move slots to, or the obstacle."""
        figures, settings = cluster.figures, self._settings
        half_bytes, replication = figures.sizes[group] / 2, len(cluster.members(group))
        nodes = [
            node
            for node in usable_nodes(cluster, half_bytes)
            if node in cluster.members(group) or cluster.room.is_ample(node, half_bytes)
        ]
        if len(nodes) < replication:
            return f"fewer than {replication} nodes are up and have free memory and disk space"
        places = coolest_places(figures, {*nodes}.intersection(cluster.leaders or nodes))
        if not places:
            return "no node of the leader zone has free memory and disk space"
        if reason == LOAD:
            if _is_limited_by_connections(figures):
                return "the shards that serve its connections are saturated"
            cpu_max = COOLER * fmean(self._trends[group].shard_cpus)
            places = [
                place
                for place in places
                if figures.cpu(place) <= cpu_max
                and figures.reports[place].free_cores >= settings.free_cores_min
            ]
            if not places:
                return _NO_CPU
            for other, place in figures.leaders.items():
                fits = figures.sizes[other] + half_bytes <= settings.group_bytes_max
                if place == places[0] and fits and {*cluster.members(other)} <= {*nodes}:
                    is_cool = max(self._trends[other].shard_cpus) <= cpu_max
                    return (place, Target(other)) if is_cool else _NO_CPU
            # Leaders may stay elsewhere than they were planned, so further groups might not help.
            for_size = 2 * sum(figures.sizes.values()) // settings.group_bytes_max
            if len(figures.leaders) >= len(figures.reports) + for_size:
                return "there are as many groups as shards"
        else:  # on the same node, no client pays a further round trip
            places.sort(key=lambda place: place[0] != figures.leaders[group][0])
        target = new_target(cluster, places[0], nodes, replication)
        return "all group numbers are in use" if target is None else (places[0], target)

    # Merges -----------------------------------------------------------------------------------

    def _merge(
        self, cluster: Cluster, group: int, reason: str, facts: dict[str, float]
    ) -> Move | str | None:
        """Return the move that merges a group with a partner, or the obstacle.

        A group with low load and no partner is normal, so that returns None.
        """
        if reason == CROSS:
            facts["merged_cpu"] = self._merged_cpu(group)
            if facts["merged_cpu"] > 1:
                return "one core could not serve the groups that share commands"
            shared = self._trends[group].partners
            partners = sorted(shared, key=lambda other: -shared[other])
        else:
            low = [each for each in self._trends.items() if each[0] != group]
            low.sort(key=lambda each: (each[1].peak_cpu, cluster.figures.sizes[each[0]]))
            partners = [other for other, trend in low if trend.low_seconds >= self._merge_seconds]
        sizes, nodes = cluster.figures.sizes, cluster.zones.keys() & cluster.figures.shards.keys()
        for partner in partners[:_PARTNERS_MAX]:
            source, target = sorted((group, partner), key=lambda each: (sizes[each], -each))
            added = {*cluster.members(target)} - {*cluster.members(source)}
            if (
                nodes.issuperset(cluster.members(target))
                and capacity_bytes(added, cluster.figures.rooms) >= sizes[source]
                and all(cluster.room.is_ample(node, sizes[source]) for node in added)
                and (reason == CROSS or self._stays_low(cluster, source, target))
            ):
                facts["target_cpu"] = cluster.figures.cpu(cluster.figures.leaders[target])
                slots = tuple(slots_of(cluster.table, source))
                return Move(source, target, slots, reason=reason)
        return "a node is down or lacks memory or disk space" if reason == CROSS else None

    def _merged_cpu(self, group: int) -> float:
        """Return the cores that a group and those tied to it would need as one group."""
        tied, pending = {group}, [group]
        while pending:
            trend = self._trends[pending.pop()]
            if trend.cross_rounds:
                pending += trend.partners.keys() - tied
                tied.update(trend.partners)
        trends = [self._trends[each] for each in sorted(tied)]
        return sum(trend.cpu / (1 + (CROSS_COST - 1) * trend.cross_share) for trend in trends)

    def _stays_low(self, cluster: Cluster, source: int, target: int) -> bool:
        """Return whether the merged group would be far from every reason to split."""
        figures, settings, added_cpu = (
            cluster.figures,
            self._settings,
            self._trends[source].peak_cpu,
        )
        size_bytes = figures.sizes[source] + figures.sizes[target]
        shard_cpu = max(map(figures.group_cpu, figures.replicas[target]))
        return (
            added_cpu + self._trends[target].peak_cpu < settings.merge_cpu
            and added_cpu + shard_cpu < COOLER * settings.split_cpu
            and size_bytes <= settings.group_bytes_max / 2
        )


def _described(cluster: Cluster, move: Move) -> str:
    figures, source = cluster.figures, move.source
    action = (
        "Split group {} into group {}"
        if move.reason in _SPLITS
        else "Merged group {} into group {}"
    )
    return (
        f"{action.format(source, move.target)} ({move.reason}): it held "
        f"{figures.sizes[source] / (1 << 20):,.0f} MiB, and its shard used "
        f"{figures.cpu(figures.leaders[source]):.0%} of a core"
    )


def _is_limited_by_connections(figures: Figures) -> bool:
    """Tell whether most commands come through shards that could not forward any more."""
    full = [each for each in figures.reports.values() if each.connection_cores >= FORWARDING_MAX]
    forwarded = sum(use.load for report in full for use in report.uses)
    return forwarded > sum(use.load for use in figures.uses()) / 2


def _fitted(cluster: Cluster, move: Move) -> Move:
    """Return as much of a move as the target has space for. Raises NoSpaceError."""
    figures = cluster.figures
    by_slot = slot_sizes(cluster.table, figures.sizes, figures.large)
    nodes = move.nodes or [*{*cluster.members(move.target), *cluster.room.holders(move.target)}]
    spaces = within(cluster.room, figures.rooms, cluster.members(move.source))
    return fitted(move, by_slot, nodes, spaces)


class Measurement:
    """One round: each command's calls and waiting time per second."""

    def __init__(self, figures: Figures) -> None:
        self.rates: dict[str, float] = defaultdict(float)
        self.waits: dict[str, float] = defaultdict(float)
        for report in figures.reports.values():
            for name, rate, wait in report.times:
                self.rates[name] += rate
                self.waits[name] += wait


class Trial:
    """A split under observation, judged by what clients measured before and after it."""

    def __init__(self, move: Move, before: Sequence[Measurement]) -> None:
        self.move = move
        self._before = before
        self._after: list[Measurement] = []

    def judge(self, measurement: Measurement) -> str | None:
        """Take a round after the split. Return the harm, "" if there is none, or None if unsure.

        The trial ends early if no command is even 3% worse. Harm is declared only after all rounds.
        """
        self._after.append(measurement)
        if len(self._after) < _ROUNDS_MIN:
            return None
        if len(self._after) < SPLIT_ROUNDS:
            return None if self._harm(self._after, 1.03) else ""
        # The first rounds include the cleanup after the migration.
        return self._harm(self._after[_ROUNDS_MIN:], WORSE)

    def _harm(self, after: Sequence[Measurement], factor: float) -> str:
        for name in sorted(self._before[-1].rates):
            (rate, wait), (new_rate, new_wait) = _times(self._before, name), _times(after, name)
            # Fewer calls alone may be less demand, and more latency alone may be more demand.
            is_slowed = new_rate * factor < rate and new_wait > wait * factor
            is_delayed = new_rate < rate * WORSE and new_wait > wait * _MUCH_WORSE
            if rate >= RATE_MIN and (is_slowed or is_delayed):
                return (
                    f"{name} went from {rate:,.0f} calls a second at {wait * 1000:.1f} ms "
                    f"to {new_rate:,.0f} at {new_wait * 1000:.1f} ms"
                )
        return ""


def _times(rounds: Sequence[Measurement], name: str) -> tuple[float, float]:
    """Return the calls per second of a command, and the seconds per call."""
    calls = sum(each.rates.get(name, 0) for each in rounds)
    wait = sum(each.waits.get(name, 0) for each in rounds)
    return calls / len(rounds), wait / calls if calls else 0.0
