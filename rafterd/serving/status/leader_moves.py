"""RAFTER.LEAD: moves the leadership of a group to the node that a client names.

The named node asks the current leader for a transfer. The client's shard polls the routes until the
group has the new leader: every shard of a node can read them. Repeating the request is safe.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Final

from rafter_core.sessions.completion import Completion, deliver
from rafter_kv.server.front_end.poll_deadline import PollDeadline
from rafterd.multiraft.leaders.leadership import Leadership
from rafterd.multiraft.shared import SharedState

MOVES_MAX: Final = 64
"""The number of moves that one shard may wait for; it refuses further ones."""
WAIT_SECONDS: Final = 4.0
POLL_SECONDS: Final = 0.05


@dataclass(eq=False, repr=False, kw_only=True)
class LeaderMoves:
    """The moves that the clients of one shard have requested. Call it on the shard's event loop.

    `members(group)` are the nodes with a replica.
    """

    members: Callable[[int], Iterable[int]]
    shared: SharedState
    leadership: Leadership
    now_seconds: Callable[[], float]
    call_later: Callable[..., Any]
    schedule: Callable[[], None]

    def __post_init__(self) -> None:
        self._pending = 0

    def request(self, group: int, node: int, slot: Completion, position: int) -> None:
        """Make `node` the leader of a group, and fill `slot.replies[position]` with the result."""
        refusal = self._refusal(group, node)
        if refusal:
            self._deliver(slot, position, refusal)
            return
        self._pending += 1
        self._poll(
            group, node, slot, position, False, PollDeadline(WAIT_SECONDS, self.now_seconds())
        )

    def _refusal(self, group: int, node: int) -> str:
        if not 1 <= group <= self.shared.groups:
            return f"-ERR there is no group {group}: they are 1 to {self.shared.groups}"
        members = sorted(self.members(group))
        if node not in members:
            return f"-ERR node {node} has no replica of group {group}: nodes {members} have"
        if self._pending >= MOVES_MAX:
            return "-BUSY too many groups are being moved; this one is not"
        return ""

    def _poll(
        self,
        group: int,
        node: int,
        slot: Completion,
        position: int,
        is_requested: bool,
        deadline: PollDeadline,
    ) -> None:
        # A node that leads already gets the request too, so that the group stays there.
        is_requested = is_requested or self.leadership.request_takeover(node, group)
        if is_requested and self.shared.newest_route(group)[0] == node:
            answer = "+OK"
        elif not deadline.has_passed(self.now_seconds()):
            self.schedule()
            seconds = deadline.pause(POLL_SECONDS)
            self.call_later(
                seconds, self._poll, group, node, slot, position, is_requested, deadline
            )
            return
        elif is_requested:
            answer = f"-TIMEOUT Node {node} has not taken over group {group} in time, and still may"
        else:
            answer = f"-ERR node {node} cannot be reached"
        self._pending -= 1
        self._deliver(slot, position, answer)

    def _deliver(self, slot: Completion, position: int, answer: str) -> None:
        deliver((slot,), (position,), (answer,))
        self.schedule()
