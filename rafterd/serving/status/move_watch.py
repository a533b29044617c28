"""Reports to a group's leader when a replica can move without making a search index unavailable."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final, TypeAlias

from rafter_core.slices import Work
from rafterd.counters import GroupCounter
from rafterd.multiraft.engine.replica import Replica
from rafterd.serving.status.status_report import replica_rows
from rafterd.serving.status.usable_replicas import may_take_over

_OF_INDEXES: Final = (
    GroupCounter.INDEXES_BUILT,
    GroupCounter.INDEXES_FAILED,
    GroupCounter.INDEX_PERCENT,
)

Reports: TypeAlias = dict[int, list[Any]]
_Move: TypeAlias = tuple[int, int, frozenset[int]]
"""A group, the node that joins it, and those that leave."""


class MoveWatch:
    """Runs on the loop of a shard. `gather` is that of `StatusGatherer`."""

    def __init__(self, gather: Callable[[Callable[[Reports], Work]], None]) -> None:
        self._gather = gather
        self._asked: set[_Move] = set()
        self._allowed: set[_Move] = set()
        self._is_gathering = False

    def allows(self, leader: Replica, node: int, leaving: frozenset[int]) -> bool:
        """Return whether a node is known to be fit to replace others. Ask until it is."""
        if not any(leader.words[each] for each in _OF_INDEXES):
            return True
        move = leader.group, node, leaving
        self._asked.add(move)
        return move in self._allowed

    def housekeep(self) -> None:
        """Call it once a second."""
        if not self._is_gathering:
            asked, self._asked = self._asked, set()
            self._allowed &= asked
            if asked:
                self._is_gathering = True
                self._gather(partial(self._judge, asked))

    def _judge(self, moves: set[_Move], reports: Reports) -> Work:
        rows = yield from replica_rows(reports)
        self._allowed = {
            (group, node, leaving)
            for group, node, leaving in moves
            if may_take_over(node, leaving, rows.get(group, {}))
        }
        self._is_gathering = False
