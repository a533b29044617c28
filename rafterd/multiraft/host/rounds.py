"""What a host does in every round of its engine, apart from `GroupHost` so that it is compiled."""

from collections.abc import Callable
from typing import Any

from mypy_extensions import mypyc_attr

from rafter_core import DecodeError, InvariantError
from rafter_storage.errors import CorruptionError
from rafter_transport.payload import PayloadError
from rafterd.multiraft.engine.engine import Engine
from rafterd.multiraft.engine.interfaces import EngineOwner
from rafterd.multiraft.engine.leases import LeaseGuard
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.routing.reply_sender import ReplySender
from rafterd.multiraft.routing.waves import Waves


@mypyc_attr(allow_interpreted_subclasses=True)
class Rounds(EngineOwner):
    """The engine needs it first, so the host sets the other parts later, before the first round."""

    def __init__(
        self, takes_part: Callable[[], bool], on_fatal: Callable[[BaseException], None]
    ) -> None:
        self.engine: Engine
        self.waves: Waves
        self.replies: ReplySender
        self.on_condemned: Callable[[Replica, CorruptionError], None]
        self.lease_guard: LeaseGuard | None = None
        """None unless reads rely on leases."""
        self.flush_replies: Callable[[], None] | None = None
        """The owner's way to send the replies to commands that a round has answered."""
        self.is_established = False
        """Set by the owner while `takes_part` is known to be true, which saves asking it."""
        self._takes_part = takes_part
        self._on_fatal = on_fatal

    def receive_raft(self, node: int, shard: int, items: list[Any]) -> None:
        """Pass the Raft messages of a frame to the engine. Raises PayloadError."""
        if not (self.is_established or self._takes_part()):
            return
        try:
            self.engine.receive(node, shard, items)
        except DecodeError as malformed:
            raise PayloadError(str(malformed)) from malformed
        except InvariantError as broken:
            self._on_fatal(broken)

    def begin_round(self) -> None:
        """Let the router form its batches, unless a wave of them is in flight."""
        self.waves.begin_round()
        # Behind all commands that this round may answer: see rafterd/multiraft/engine/leases.py.
        if self.lease_guard is not None and self.lease_guard.has_missed_ticks():
            self.engine.for_each_active(_void_lease)

    def end_round(self) -> None:
        """Send client replies, and pending items for other shards."""
        if self.flush_replies is not None:
            self.flush_replies()
        self.waves.end_round()
        if self.replies.send_waiting():
            self.engine.schedule()

    def group_condemned(self, replica: Replica, error: CorruptionError) -> None:
        """Report a replica that is out of service."""
        self.on_condemned(replica, error)


def _void_lease(replica: Replica) -> None:
    replica.node.void_lease()
