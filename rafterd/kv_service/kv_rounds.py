"""What a server's shard adds to each round of its engine."""

from mypy_extensions import mypyc_attr

from rafterd.kv_service.router.follower_reads import FollowerReads
from rafterd.kv_service.router.kv_router import KvRouter
from rafterd.kv_service.router.rerouter import Rerouter
from rafterd.multiraft.host.rounds import Rounds


@mypyc_attr(allow_interpreted_subclasses=True)
class KvRounds(Rounds):
    """See `Rounds`."""

    router: KvRouter
    rerouter: Rerouter
    reads: FollowerReads

    def begin_round(self) -> None:
        """Install a new slot table before the router forms its batches."""
        self.rerouter.advance()
        super().begin_round()

    def end_round(self) -> None:
        """Evaluate follower reads before the replies are sent."""
        if self.reads.waiting:
            self.reads.poll(self.router.end_local_read)
        super().end_round()
