"""The first elections after a start: one node of each group campaigns without an election timeout.

The setting `raft.first_leader` chooses the node. With "spread" it is the preferred leader of the
group, so that the leaders spread over the nodes. With "self" this node campaigns in all its groups,
and with "none" in no group.
"""

from collections.abc import Callable
from typing import Protocol

from rafter_core import Role
from rafterd.multiraft.engine.raft_sender import ShardCounts
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.placement import nodes_of, shard_of_group


class Replicas(Protocol):
    """The part of the engine that `FirstElection` uses."""

    def for_each(self, action: Callable[[Replica], None]) -> None:
        """Call `action` with every replica, and process the output of their groups."""


class Links(Protocol):
    """The part of the exchanger that `FirstElection` uses."""

    def is_up(self, node: int, shard: int) -> bool:
        """Whether a link to this shard is up."""


class FirstElection:
    """Starts the first elections in the groups of one shard. Call it on the shard's event loop.

    `rule` is the setting `raft.first_leader`, and `preferred_leader(group)` the node that "spread"
    chooses. `is_welcome` returns whether the other nodes have had time to reject this node: a node
    that has lost its data must not campaign.
    """

    def __init__(
        self,
        *,
        node: int,
        rule: str,
        timeout_ticks: int,
        preferred_leader: Callable[[int], int],
        replicas: Replicas,
        links: Links,
        shard_counts: ShardCounts,
        is_welcome: Callable[[], bool],
    ) -> None:
        self._node = node
        self._rule = rule
        self._timeout_ticks = timeout_ticks
        self._preferred_leader = preferred_leader
        self._replicas = replicas
        self._links = links
        self._shard_counts = shard_counts
        self._is_welcome = is_welcome
        self._ticks_left = 0

    def begin(self) -> None:
        """Start elections in groups without a leader, during the next election timeout."""
        self._ticks_left = self._timeout_ticks

    def tick(self) -> None:
        """Campaign in the groups that this node should lead and that have no known leader.

        If a group has a leader that this node does not know yet, the pre-vote fails.
        """
        if self._ticks_left:
            self._ticks_left -= 1
            self._replicas.for_each(self._campaign_if_first)

    def _campaign_if_first(self, replica: Replica) -> None:
        # A candidate must not start again: its own vote may still wait for a slow sync.
        node = replica.node
        if not node.leader and node.role is not Role.CANDIDATE and self._is_first(replica):
            node.campaign()

    def _is_first(self, replica: Replica) -> bool:
        """Whether this node is the one that campaigns first, and can win now."""
        voters = replica.voters
        if self._node not in voters or not replica.admits(replica.id_on(self._node)):
            return False
        if len(voters) == 1:
            # The only initial member of a cluster that has grown may have lost its data.
            return self._is_welcome()
        is_chosen = self._rule == "self" or (
            self._rule == "spread" and self._preferred_leader(replica.group) == self._node
        )
        return is_chosen and self._reaches_quorum(replica) and self._is_welcome()

    def _reaches_quorum(self, replica: Replica) -> bool:
        reachable = {self._node}
        for node in replica.voters:
            shards = self._shard_counts.shard_count(node)
            if shards and self._links.is_up(node, shard_of_group(replica.group, shards)):
                reachable.add(node)
        halves = replica.node.membership.halves
        return all(len(reachable.intersection(nodes_of(half))) > len(half) // 2 for half in halves)
