"""The operator of a simulated cluster: has a node that lost its disk replaced by an empty one.

It does what docs/guides/membership.md says, and asks again until the cluster's map shows the
effect.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from rafterd.cluster_map.records import MapState
from rafterd.testing.world import World
from tests.sim.clients import SimClient
from tests.sim.intents import Intent
from tests.sim.nodes import SimNode, newest_map

START_SECONDS = (0.05, 5.0)
ASK_SECONDS = 1.0


class Operator:
    """Looks after lost nodes for a whole run. `make_client` connects it to the cluster."""

    def __init__(
        self, world: World, nodes: Mapping[int, SimNode], make_client: Callable[[], SimClient]
    ) -> None:
        self._world = world
        self._nodes = nodes
        self._make_client = make_client
        self._client: SimClient | None = None
        self._lost: dict[int, int] = {}
        """The incarnation of each node that is to be given up, and is not yet."""
        self._version = 0
        """Of the newest map that was seen since the first loss."""

    def can_lose(self, node: SimNode) -> bool:
        """Whether it has started with its current disk, and all other nodes know that.

        A node that has never met it would accept a replacement's vote under the same ID.
        """
        others = [other for other in self._nodes.values() if other is not node]
        return node.incarnation != 0 and all(
            other.map_state is not None
            and node.node in other.map_state.nodes
            and other.map_state.nodes[node.node].incarnation == node.incarnation
            for other in others
        )

    def replace(self, node: SimNode) -> None:
        """Take the disk of a node away, and have an empty one take its place."""
        lost = self._lost[node.node] = node.incarnation
        # From now on no older map counts.
        self._newest_map()
        node.lose_disk()
        self._world.after(self._world.between(*START_SECONDS), node.start)
        self._world.after(self._world.between(*START_SECONDS), self._ask, node.node, lost)

    def _ask(self, node: int, lost: int, was_asked: bool = False) -> None:
        if self._lost.get(node) != lost:
            return
        if self._is_given_up(node, lost):
            del self._lost[node]
            return
        if self._client is None:
            self._client = self._make_client()
        if self._client.is_idle:
            if was_asked:
                # Maybe it was the node itself, or one that is cut off.
                self._client.move_on()
            else:
                command = (b"RAFTER.REPLACE", b"%d" % node, b"%016x" % lost, b"FORCE")
                self._client.ask([Intent("", None, (), command)])
            was_asked = not was_asked
        self._world.after(ASK_SECONDS, self._ask, node, lost, was_asked)

    def _is_given_up(self, node: int, lost: int) -> bool:
        """Whether the map shows that an incarnation is given up, or was."""
        state = self._newest_map()
        if state is None:
            return False
        running = state.replacements.get(node)
        is_running = running is not None and running.incarnation == lost
        known = state.nodes.get(node)
        return is_running or known is None or known.incarnation != lost

    def is_done(self) -> bool:
        """Whether every node is in its place."""
        if not self._version:
            return True
        state = self._newest_map()
        return not self._lost and state is not None and not state.replacements

    def _newest_map(self) -> MapState | None:
        """Return the newest map that a node has, None if there has been a newer one."""
        newest = newest_map(self._nodes)
        if newest is None or newest.version < self._version:
            return None
        self._version = newest.version
        return newest
