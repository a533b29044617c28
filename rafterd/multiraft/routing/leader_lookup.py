"""Finds the leader of a group.

A local replica is the best source. For other groups, shard 0 of other nodes announces the leader
(`rafterd/multiraft/leaders/leader_exchange.py`). While neither is known, the members are asked in
turn: each refusal names the leader, if the member knows it.
"""

from rafterd.multiraft.counters import GroupCounter, GroupState
from rafterd.multiraft.routing.outbound import Route
from rafterd.multiraft.shared import SharedState


class LeaderLookup:
    """Finds leaders for the router of one node's shard. On its loop."""

    __slots__ = ("_node", "_shared")

    def __init__(self, node: int, shared: SharedState) -> None:
        self._node = node
        self._shared = shared

    def find(self, route: Route) -> int:
        """Return the node to send to, or 0 while no leader is known."""
        leader, term = self._shared.route(route.group)
        if not leader:
            # No local replica knows a leader. Use each report from other nodes only once: it may
            # name a node that has since denied leading.
            leader, term = self._shared.heard_route(route.group)
            if term <= route.term:
                leader = 0
        route.learn(leader, term)
        leader = route.leader_or_zero()
        if not leader and route.others and not self._hears_of_elections(route):
            # Ask the members in turn, they know or soon will.
            return route.others[route.next_member % len(route.others)]
        return leader

    def pass_over(self, route: Route, node: int) -> None:
        """Try a member other than `node` next, unless a local replica tracks the leader."""
        if not self._hears_of_elections(route):
            if node == route.leader:
                route.forget_leader()
            route.next_member += 1

    def is_beyond_repair(self, route: Route) -> bool:
        """Whether the only replica of a group is this node's, and its log is damaged."""
        state = self._shared.get_group(route.group, GroupCounter.STATE)
        return state == GroupState.DAMAGED and not route.others

    def _hears_of_elections(self, route: Route) -> bool:
        """Whether a replica of the group runs on this node; one that is damaged does not."""
        state = self._shared.get_group(route.group, GroupCounter.STATE)
        return self._node in route.members and state == GroupState.SERVING
