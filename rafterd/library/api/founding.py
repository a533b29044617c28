"""Lets the groups that this node founds add their members a few at a time.

A group costs ticks and heartbeats for as long as it is awake. If all began together, each would
wait behind the messages of the others, and its cost would grow with their number.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from typing import Final

FOUNDINGS_MIN: Final = 16
FOUNDINGS_MAX: Final = 128
"""The bounds for the number of turns, which grows while the node keeps up with its ticks."""
TURN_TICKS: Final = 100
"""After this time a group continues without its turn, so one that is stuck blocks no other."""


class Foundings:
    """The turns of the groups. `is_forming(group)` tells whether one still needs its turn."""

    def __init__(self, is_forming: Callable[[int], bool]) -> None:
        self.running: dict[int, int] = {}
        """The groups whose turn it is, with the ticks that they have left."""
        self._limit = FOUNDINGS_MIN
        self._is_forming = is_forming
        self._queue: OrderedDict[int, None] = OrderedDict()

    @property
    def is_idle(self) -> bool:
        """Whether `tick` has nothing to do."""
        return not (self.running or self._queue) and self._limit == FOUNDINGS_MIN

    def take_turn(self, group: int) -> bool:
        """Tell whether a group may begin. If not, `tick` returns it later."""
        if group not in self.running:
            if self._queue or len(self.running) >= self._limit:
                self._queue[group] = None
                return False
            self.running[group] = TURN_TICKS
        return True

    def tick(self, *, is_late: bool) -> list[int]:
        """Return the groups whose turn has come."""
        limit = self._limit + 1 if self._queue and not is_late else self._limit // 2
        self._limit = max(FOUNDINGS_MIN, min(limit, FOUNDINGS_MAX))
        turns = self.running.items()
        self.running = {
            group: left - 1 for group, left in turns if left and self._is_forming(group)
        }
        count = min(len(self._queue), self._limit - len(self.running))
        groups = [self._queue.popitem(last=False)[0] for _ in range(count)]
        self.running.update(dict.fromkeys(groups, TURN_TICKS))
        return groups
