"""The first elections after a start: one node of each group campaigns without an election timeout.

The setting `raft.first_leader` chooses the node. With "spread" it is the preferred leader of the
group, so that the leaders spread over the nodes. With "self" this node campaigns in all its groups,
and with "none" in no group.
"""

from collections.abc import Callable
from dataclasses import dataclass

from rafter_core import Role
from rafter_transport.exchanger import Exchanger
from rafterd.multiraft.engine.engine import Engine
from rafterd.multiraft.engine.raft_sender import ShardCounts
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.placement import nodes_of, shard_of_group


@dataclass(eq=False, repr=False, kw_only=True)
class FirstElection:
    """Starts the first elections in the groups of one shard. Call it on the shard's event loop.

    `rule` is the setting `raft.first_leader`, and `preferred_leader(group)` the node that "spread"
    chooses. `is_welcome` returns whether the other nodes have had time to reject this node: a node
    that has lost its data must not campaign.
    """

    node: int
    rule: str
    timeout_ticks: int
    preferred_leader: Callable[[int], int]
    engine: Engine
    links: Exchanger
    shard_counts: ShardCounts
    is_welcome: Callable[[], bool]

    def __post_init__(self) -> None:
        self._ticks_left = 0

    def begin(self) -> None:
        """Start elections in groups without a leader, during the next election timeout."""
        self._ticks_left = self.timeout_ticks

    def tick(self) -> None:
        """Campaign in the groups that this node should lead and that have no known leader.

        If a group has a leader that this node does not know yet, the pre-vote fails.
        """
        if self._ticks_left:
            self._ticks_left -= 1
            self.engine.for_each(self._campaign_if_first)

    def _campaign_if_first(self, replica: Replica) -> None:
        # A candidate must not start again: its own vote may still wait for a slow sync.
        node = replica.node
        if not node.leader and node.role is not Role.CANDIDATE and self._is_first(replica):
            node.campaign()

    def _is_first(self, replica: Replica) -> bool:
        """Whether this node is the one that campaigns first, and can win now."""
        voters = replica.voters
        if self.node not in voters or not replica.admits(replica.id_on(self.node)):
            return False
        if len(voters) == 1:
            # The only initial member of a cluster that has grown may have lost its data.
            return self.is_welcome()
        is_chosen = self.rule == "self" or (
            self.rule == "spread" and self.preferred_leader(replica.group) == self.node
        )
        return is_chosen and self._reaches_quorum(replica) and self.is_welcome()

    def _reaches_quorum(self, replica: Replica) -> bool:
        reachable = {self.node}
        for node in replica.voters:
            shards = self.shard_counts.shard_count(node)
            if shards and self.links.is_up(node, shard_of_group(replica.group, shards)):
                reachable.add(node)
        halves = replica.node.membership.halves
        return all(len(reachable.intersection(nodes_of(half))) > len(half) // 2 for half in halves)
