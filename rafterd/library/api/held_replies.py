"""Holds a leader's replies after an undeclared exception, until the voters have compared results.

The exception may be the leader's alone, such as a MemoryError. It is then outvoted before anyone
has seen its state, and the routers get the majority's results from the next leader.
"""

from __future__ import annotations

import contextlib
from collections import deque
from collections.abc import Callable
from typing import Final

from rafter_core import ProposalDropped
from rafter_core.sessions.batch import pack_payload
from rafterd.library.api.verifier import Verifier
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.routing.requests import Reply, ReplyStatus, ReplyWriter, Request

COMPARISON: Final = pack_payload(0, [])
"""An entry without batches. It bypasses the routers, whose windows held replies may fill."""
HOLD_SECONDS_MAX: Final = 10.0


class HeldReplies(ReplyWriter):
    """The replies of one replica, in their order. `on_hold(self)` asks for calls of `review`."""

    def __init__(
        self,
        replica: Replica,
        verifier: Verifier,
        sender: ReplyWriter,
        on_hold: Callable[[HeldReplies], None],
    ) -> None:
        self.replica = replica
        self._verifier = verifier
        self._sender = sender
        self._on_hold = on_hold
        self._held: deque[tuple[int, Request, Reply]] = deque()
        """Each with the last entry before it that has raised."""
        self._settled_index = 0
        self._asked_index = 0
        self._end_seconds: float | None = None

    def write(self, request: Request, reply: Reply) -> None:
        index = self._verifier.raised_index
        if not (self._held or (reply.results and index > self._settled_index)):
            self._sender.write(request, reply)
            return
        self._held.append((index, request, reply))
        if len(self._held) == 1:
            self._on_hold(self)

    def review(self, settled_index: int, now_seconds: float) -> bool:
        """Send what a comparison at an index has settled. Return whether replies remain."""
        if self._end_seconds is not None and now_seconds >= self._end_seconds:
            settled_index = max(self._verifier.raised_index, self._asked_index)
        self._settled_index = max(self._settled_index, settled_index)
        while self._held and self._held[0][0] <= self._settled_index:
            self._end_seconds = None
            self._sender.write(*self._held.popleft()[1:])
        if not self._held:
            return False
        if self._end_seconds is None:
            self._end_seconds = now_seconds + HOLD_SECONDS_MAX
        node = self.replica.node
        with contextlib.suppress(ProposalDropped):
            if self._asked_index <= self._settled_index:
                self._asked_index = node.propose(COMPARISON)
            elif node.commit == node.last_index == self._asked_index:
                node.propose(b"")  # or the followers would learn of that commit only by a heartbeat
        return True

    def abandon(self) -> None:
        """Have the routers ask the next leader."""
        held, self._held = self._held, deque()
        self._asked_index, self._end_seconds = 0, None
        for _, request, reply in held:
            status = ReplyStatus.NOT_LEADER if request.is_read else ReplyStatus.LOST
            lost = reply.copy()
            lost.status, lost.results, lost.leader = status, [], 0
            self._sender.write(request, lost if reply.results else reply)
