"""Nodes that join a simulated cluster, and nodes that leave it for good.

An operator does what docs/guides/membership.md says: asks for a place, starts the new node with the
token, and stops a node only when the cluster's map does not have it any more.
"""

from __future__ import annotations

from collections.abc import Callable

from rafterd.cluster_map.records import MapState
from rafterd.testing.world import World
from tests.sim.intents import Intent
from tests.sim.nodes import SimNode
from tests.sim.plans import PEER_PORT, Invitation, host_of

JOINED = "node joined"
REMOVED = "node removed"
STOP_SECONDS = (0.05, 5.0)
"""How long a node goes on after the cluster has forgotten it."""

MakeNode = Callable[[int, Invitation], SimNode]


class Growth:
    """Starts nodes that were invited, and stops those that have left.

    `nodes` are those of the cluster: it gains and loses them here. `founders` is how many there are
    at first; each new node has an address of its own.
    """

    def __init__(
        self, world: World, nodes: dict[int, SimNode], founders: int, make_node: MakeNode
    ) -> None:
        self._world = world
        self._nodes = nodes
        self._make_node = make_node
        self._hosts = founders
        self.invitation: Intent | None = None
        """The command that asks for a place, until its reply is here."""
        self._version = 0
        self._known: set[int] = set()
        """The nodes of the newest map that was seen: a node may be up before a map shows it."""

    def invite(self) -> Intent:
        """Return the command that asks for a place for one more node; the same until it is had."""
        if self.invitation is None:
            self._hosts += 1
            address = b"%s:%d" % (host_of(self._hosts).encode(), PEER_PORT)
            self.invitation = Intent("", None, (), (b"RAFTER.NODE", b"ADD", address))
        return self.invitation

    def welcome(self, reply: tuple[int, bytes, list[bytes]]) -> None:
        """Start the node whose place the cluster has told."""
        number, token, members = reply
        join = b",".join(members).decode()
        invitation = Invitation(host_of(self._hosts), token.decode(), join)
        node = self._nodes[number] = self._make_node(number, invitation)
        self._world.tally[JOINED] += 1
        self.invitation = None
        self._world.after(self._world.between(*STOP_SECONDS), node.start)

    def poll(self, state: MapState) -> None:
        """Take those out of the nodes which the newest map does not have any more."""
        if state.version < self._version:
            return
        self._version = state.version
        gone, self._known = self._known - state.nodes.keys(), {*state.nodes}
        for number in sorted(gone & self._nodes.keys()):
            node = self._nodes.pop(number)
            self._world.note(f"node {number} has left")
            self._world.tally[REMOVED] += 1
            self._world.after(self._world.between(*STOP_SECONDS), node.retire)
