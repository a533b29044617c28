"""Chooses the master that Sentinel clients are sent to.

Every node accepts every command, so the choice needs no consensus: disagreement is never unsafe.
But clients reconnect when the master changes, so the nodes converge on one and rarely change it.

- A node follows the vote with the highest epoch among those for nodes that it finds ready.
- Without such a vote it picks the node that leads the most load, with epoch 0. So a node that has
  just started, or that alone cannot reach the master, does not overrule the others.
- A master with epoch 0 takes a new epoch once a majority votes for it.
- Only the master itself hands over to a node that leads more load.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Final, NamedTuple

HANDOVER_FACTOR: Final = 1.5
HANDOVER_SECONDS: Final = 10.0
"""How long another node must lead more than HANDOVER_FACTOR times the master's load."""
_COMPARE_SECONDS: Final = 1.0


class Vote(NamedTuple):
    """The master that a node names; 0 for none."""

    epoch: int = 0
    master: int = 0


class MasterChoice:
    """The vote of one node. `loads` returns the load that each node leads."""

    def __init__(self, node: int, loads: Callable[[], Mapping[int, int]]) -> None:
        self.vote = Vote()
        self._node = node
        self._loads = loads
        self._epoch_max = 0
        self._compare_at_seconds = 0.0
        self._suitable_seconds = 0.0  # when there was last no reason to hand over

    def update(self, ready: Mapping[int, Vote], quorum: int, now_seconds: float) -> None:
        """Vote again, given the votes of the nodes that are ready, which may include this one."""
        before = self.vote
        votes = [before, *ready.values()]
        self._epoch_max = max(self._epoch_max, max(votes).epoch)
        usable = [vote for vote in votes if vote.master in ready]
        self.vote = max(usable, default=Vote())
        if not self.vote.epoch:
            self.vote = Vote(0, self._busiest({vote.master for vote in usable} or ready))
        if self.vote.master != self._node or before.master != self._node:
            self._suitable_seconds = now_seconds
        elif not self.vote.epoch:
            if sum(vote.master == self._node for vote in ready.values()) >= quorum:
                self.vote = Vote(self._epoch_max + 1, self._node)
        elif now_seconds >= self._compare_at_seconds:
            self._compare_at_seconds = now_seconds + _COMPARE_SECONDS
            self._consider_handover(ready, now_seconds)

    def _busiest(self, nodes: Iterable[int]) -> int:
        loads = self._loads()
        return max(sorted(nodes), key=lambda node: loads.get(node, 0), default=0)

    def _consider_handover(self, ready: Mapping[int, Vote], now_seconds: float) -> None:
        loads, busiest = self._loads(), self._busiest(ready)
        if loads.get(busiest, 0) <= HANDOVER_FACTOR * loads.get(self._node, 0):
            self._suitable_seconds = now_seconds
        elif now_seconds - self._suitable_seconds >= HANDOVER_SECONDS:
            self.vote = Vote(self._epoch_max + 1, busiest)
