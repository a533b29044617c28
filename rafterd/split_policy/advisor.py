"""Tells the leader of the system group which migration to start next."""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Mapping, Sequence
from itertools import islice
from typing import Final

from rafter_core.log_event import LogEvent
from rafter_kv.replica_placement.room import Room
from rafter_kv.replica_placement.zones import leading_nodes
from rafter_kv.slot_table import SlotTable
from rafterd.config.schema import ShardingSection
from rafterd.split_policy.free_space import FreeSpace, Members, fitted, fitted_plan, within
from rafterd.split_policy.moves import Move, even_moves, slot_sizes
from rafterd.split_policy.policy import Decision, Policy
from rafterd.split_policy.relief import Relief, reliefs
from rafterd.split_policy.reports import Figures
from rafterd.split_policy.survey import ROUND_SECONDS_MAX, Survey
from rafterd.split_policy.targets import Cluster

logger = logging.getLogger(f"rafter.{__name__}")

FRESH_SECONDS: Final = 0.5
"""How long figures serve for requests of the operator."""
OBSTACLE_SECONDS: Final = 600.0
"""How often the log repeats why a group is not split or merged."""
RELIEF_SECONDS_MAX: Final = 120.0
"""The wait after a failed attempt to relieve a node doubles up to this."""
_RELIEFS_MAX: Final = 4
_LATE_SECONDS: Final = ROUND_SECONDS_MAX + 2


def _spaces(figures: Figures, room: Room) -> dict[int, FreeSpace]:
    """Return the space for a requested migration, which may use the whole limit of any node."""
    measured = {node: space for node, space in figures.rooms.items() if node in room.spaces}
    return {**figures.rooms, **within(room, measured, [*measured])}


class Advisor:
    """Call it in shard 0 of the leader, while no migration is recorded.

    Each method returns None while figures are being gathered; call it again within a second.
    """

    def __init__(
        self, settings: ShardingSection, survey: Survey, now_seconds: Callable[[], float]
    ) -> None:
        self._settings = settings
        self._survey = survey
        self._now_seconds = now_seconds
        self._policy = Policy(settings)
        # The last round: its table, its start, the time that it covers, its end and its result.
        self._epoch = -1
        self._began_seconds = self._ended_seconds = -math.inf
        self._covered_seconds = math.inf
        self._figures: Figures | None = None
        self._judged: Figures | None = None
        self._changed_seconds = self._called_seconds = -math.inf
        self._has_moved = False
        self._logged_seconds: dict[tuple[int, str], float] = {}
        self.is_relieving = False
        """Whether slots are moving, or about to move, because a node is short of memory."""
        self._reliefs: tuple[Room | None, list[Relief]] = None, []
        # The last attempt to relieve a node: its table, its time, and the wait if it has failed.
        self._relief_epoch = -1
        self._relief_seconds = self._relief_wait_seconds = 0.0

    def fit(self, table: SlotTable, move: Move, members: Members, room: Room) -> Move | None:
        """Return the first step of a move that fits on the target's nodes. Raises NoSpaceError."""
        self._policy.forget_move()
        figures = self._gather(table, FRESH_SECONDS)
        if figures is None or move.source not in figures.sizes:
            return None
        by_slot = slot_sizes(table, figures.sizes, figures.large)
        return fitted(move, by_slot, members(move.target), _spaces(figures, room))

    def next_even(self, table: SlotTable, count: int, members: Members, room: Room) -> Move | None:
        """Return the next step toward `count` even groups, if any is left. Raises NoSpaceError."""
        move = next(even_moves(table, count), None)
        return None if move is None else self.fit(table, move, members, room)

    def plan_even(
        self, table: SlotTable, count: int, members: Members, room: Room
    ) -> list[Move] | None:
        """Return all steps toward `count` even groups. Raises NoSpaceError."""
        figures = self._gather(table, FRESH_SECONDS)
        if figures is None:
            return None
        spaces = _spaces(figures, room)
        return fitted_plan(table, count, figures.sizes, members, spaces, figures.large)

    def next_automatic(
        self,
        table: SlotTable,
        members: Members,
        zones: Mapping[int, str],
        leader_zones: Sequence[str] = (),
        room: Room | None = None,
    ) -> Move | None:
        """Return and log the policy's next move, once. `Cluster` describes the arguments."""
        now_seconds = self._now_seconds()
        if now_seconds - self._called_seconds > self._settings.split_seconds + _LATE_SECONDS:
            self._changed_seconds = now_seconds
            if not self._has_moved:  # another node has led, or the layout was fixed
                self._policy = Policy(self._settings)
        self._called_seconds, policy = now_seconds, self._policy
        room, leaders = room or Room.unlimited(zones), leading_nodes(zones, leader_zones)
        wanted = self._due_reliefs(room, table, zones, leader_zones)
        self.is_relieving = bool(wanted)
        if wanted:
            figures = self._gather(table, FRESH_SECONDS)
            if figures is None:
                return None
            return self._relieve(Cluster(table, figures, members, zones, room, leaders), wanted)
        quiet_seconds = now_seconds - max(self._changed_seconds, self._survey.busy_seconds)
        if table.epoch == self._epoch and quiet_seconds > policy.patience_seconds + _LATE_SECONDS:
            return None
        figures = self._gather(table, policy.period_seconds)
        if figures is None or figures is self._judged:
            return None
        self._judged, period_seconds = figures, policy.period_seconds
        if not period_seconds / 2 <= self._covered_seconds <= period_seconds + _LATE_SECONDS:
            return None  # too short to be exact, or it includes a migration or a pause
        self._has_moved = False
        cluster = Cluster(table, figures, members, zones, room, leaders)
        decision = policy.decide(cluster, now_seconds, self._covered_seconds)
        return None if decision is None else self._announce(table, decision)

    def _due_reliefs(
        self, room: Room, table: SlotTable, zones: Mapping[int, str], leader_zones: Sequence[str]
    ) -> list[Relief]:
        if table.epoch != self._relief_epoch:
            self._relief_wait_seconds = 0.0
        if self._now_seconds() < self._relief_seconds + self._relief_wait_seconds:
            return []
        if self._reliefs[0] is not room or self._reliefs[1]:  # each room is searched in vain once
            self._reliefs = room, [*islice(reliefs(room, table, zones, leader_zones), _RELIEFS_MAX)]
        return self._reliefs[1]

    def _relieve(self, cluster: Cluster, wanted: Sequence[Relief]) -> Move | None:
        self._relief_epoch, self._relief_seconds = cluster.table.epoch, self._now_seconds()
        self._relief_wait_seconds = min(2 * self._relief_wait_seconds or 1, RELIEF_SECONDS_MAX)
        decision = self._policy.relieve(cluster, wanted, self._relief_seconds)
        return self._announce(cluster.table, decision)

    def _announce(self, table: SlotTable, decision: Decision) -> Move | None:
        self._log(decision)
        if isinstance(decision.outcome, str):
            return None
        self._has_moved, self._changed_seconds = True, self._now_seconds()
        self._begin(table)  # gives all shards the new history
        return decision.outcome

    def _gather(self, table: SlotTable, age_seconds_max: float) -> Figures | None:
        now_seconds = self._now_seconds()
        if self._figures is None:
            is_old = now_seconds - self._began_seconds > _LATE_SECONDS
        else:
            is_old = now_seconds - self._ended_seconds >= age_seconds_max
        if is_old or table.epoch != self._epoch:
            self._begin(table)
        if self._figures is None:
            self._figures, self._ended_seconds = self._survey.result(), now_seconds
        return self._figures

    def _begin(self, table: SlotTable) -> None:
        now_seconds = self._now_seconds()
        self._covered_seconds = now_seconds - self._began_seconds
        if table.epoch != self._epoch:
            self._covered_seconds, self._changed_seconds = math.inf, now_seconds
        self._epoch, self._began_seconds, self._figures = table.epoch, now_seconds, None
        self._survey.begin(self._policy.history(now_seconds))

    def _log(self, decision: Decision) -> None:
        group, reason, outcome, figures = decision
        facts: dict[str, object] = {"group": group, "reason": reason}
        facts |= {name: round(value, 3) for name, value in figures.items()}
        if isinstance(outcome, Move):
            facts |= {"source": outcome.source, "target": outcome.target}
            facts |= {"slots": len(outcome.slots), "moved_bytes": outcome.size_bytes}
            facts["summary"] = self._policy.history(self._now_seconds()).moved
            logger.info(LogEvent("resharding decided", **facts))
        elif self._now_seconds() >= self._logged_seconds.get((group, reason), -math.inf):
            self._logged_seconds[group, reason] = self._now_seconds() + OBSTACLE_SECONDS
            logger.info(LogEvent("resharding declined", obstacle=outcome, **facts))
