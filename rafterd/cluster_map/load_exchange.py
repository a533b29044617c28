"""Measures the load of groups, for the move planner and RAFTER.STATUS.

Shard 0 of each node polls its groups' counters, and broadcasts changes in size, writes and commands
(`rafterd/multiraft/engine/group_news.py`). So any node can become the planner. Idle groups cost
nothing.

Rates are smoothed over a few minutes, so that a short peak moves no data. A node that has just
started underestimates them.

Loads are ignored until all nodes have reported theirs: the groups of the others would seem idle.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Mapping
from typing import Final

from rafter_kv.replica_placement.spread import Load
from rafterd.counters import GroupCounter
from rafterd.multiraft.admin import Handlers
from rafterd.multiraft.engine.group_news import GroupNews, News
from rafterd.multiraft.engine.raft_sender import PeerLinks
from rafterd.multiraft.shared import SharedState

PERIOD_SECONDS: Final = 30.0
"""The polling interval for each group."""
SMOOTHING_SECONDS: Final = 300.0
"""The time constant of the moving average."""
GROUPS_PER_TICK: Final = 64
"""At ten ticks a second, this covers the maximum number of groups in one period."""
GROUPS_PER_ITEM_MAX: Final = 512

_MEBIBYTE: Final = 1 << 20
_UNUSED: Final = Load()


class Loads(News, tag="loads"):
    """For each group: its mebibytes, and its writes and commands per second."""


class LoadExchange:
    """Knows the loads of all groups. Only shard 0 has this object, on its event loop."""

    def __init__(
        self,
        *,
        node: int,
        shared: SharedState,
        links: PeerLinks,
        schedule: Callable[[], None],
        now_seconds: Callable[[], float],
    ) -> None:
        self._node = node
        self._shared = shared
        self._now_seconds = now_seconds
        self._next_group = 1
        self._period_ends_seconds = 0.0
        # By group: when this node last looked at it, and the commands and writes until then.
        self._seen: dict[int, tuple[float, int, int]] = {}
        # By group and node: what the node reports, in mebibytes and commands a second.
        self._reports: dict[int, dict[int, Load]] = {}
        self._smoothed: dict[int, Load] = {}
        self._news = GroupNews(
            Loads,
            links,
            schedule,
            width=len(_UNUSED),
            numbers_of=self._measured,
            known_groups=self._measured_groups,
            groups_per_item_max=GROUPS_PER_ITEM_MAX,
        )
        self.handlers: Handlers = {Loads: self._on_loads}

    def loads(self, nodes: Collection[int]) -> Mapping[int, Load]:
        """Return the nonzero loads by group; empty unless all these nodes report theirs."""
        are_known = {self._node, *self._news.telling}.issuperset(nodes)
        return dict(self._smoothed) if are_known else {}

    def tick(self) -> None:
        """Measure the next groups, and send changes. Call it ten times a second."""
        now_seconds = self._now_seconds()
        if self._next_group > self._shared.groups and now_seconds >= self._period_ends_seconds:
            self._next_group = 1
        if self._next_group == 1:
            self._period_ends_seconds = now_seconds + PERIOD_SECONDS
        end = min(self._next_group + GROUPS_PER_TICK, self._shared.groups + 1)
        for group in range(self._next_group, end):
            self._look(group, now_seconds)
        self._next_group = end
        self._news.send()

    def link_changed(self, node: int, shard: int, is_up: bool) -> None:
        """Send all loads to a node that connects, or drop the reports of one that disconnects."""
        if shard or node == self._node:
            return
        if is_up:
            self._news.connected(node)
            return
        self._news.disconnected(node)
        for reports in self._reports.values():
            reports.pop(node, None)

    def _on_loads(self, node: int, _shard: int, news: Loads) -> None:
        for group, *load in self._news.receive(node, news):
            if 1 <= group <= self._shared.capacity:
                self._store(node, group, Load(*load))

    def _measured_groups(self) -> set[int]:
        return {group for group, reports in self._reports.items() if self._node in reports}

    def _measured(self, group: int) -> list[int]:
        return [*map(int, self._reports.get(group, {}).get(self._node, _UNUSED))]

    def _look(self, group: int, now_seconds: float) -> None:
        """Measure the load of a group on this node, and smooth what all nodes have measured."""
        words = self._shared.group_words(group)
        commands, writes = words[GroupCounter.COMMANDS_TOTAL], words[GroupCounter.WRITES_TOTAL]
        before = self._seen.get(group)
        self._seen[group] = now_seconds, commands, writes
        if before is None:
            return
        seconds = max(now_seconds - before[0], 1e-3)
        # The counters begin again with the process of their shard.
        load = Load(
            words[GroupCounter.DATA_BYTES] // _MEBIBYTE,
            round(max(0, writes - before[2]) / seconds),
            round(max(0, commands - before[1]) / seconds),
        )
        reports = self._reports.get(group, {})
        if load != reports.get(self._node, _UNUSED):
            self._store(self._node, group, load)
            self._news.add([group])
        self._smooth(group, seconds)

    def _store(self, node: int, group: int, load: Load) -> None:
        reports = self._reports.setdefault(group, {})
        if load == _UNUSED:
            reports.pop(node, None)
        else:
            reports[node] = load

    def _smooth(self, group: int, seconds: float) -> None:
        reports, known = self._reports.get(group), self._smoothed.get(group, _UNUSED)
        if not reports and known is _UNUSED:
            return
        # Each replica has the bytes. Commands are counted where the group is led, or has been led
        # in this period.
        mebibytes, *rates = map(max, zip(_UNUSED, *(reports or {}).values(), strict=True))
        part = 1 - math.exp(-seconds / SMOOTHING_SECONDS)
        writes, commands = (
            old + (new - old) * part for old, new in zip(known[1:], rates, strict=True)
        )
        smoothed = Load(mebibytes * _MEBIBYTE, writes, commands)
        if max(smoothed) < 1:
            smoothed = _UNUSED
            self._smoothed.pop(group, None)
        else:
            self._smoothed[group] = smoothed
        self._shared.set_load(group, map(int, smoothed))
