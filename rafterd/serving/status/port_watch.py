"""Finds peer ports that cannot be reached although their node runs, as behind a firewall.

Every port matters, even that of a shard without replicas: the replies for its clients arrive there.
The shards of a node divide the ports of each other node among them, and keep a link to those.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple, Protocol

from rafter_transport.handshake import Hello
from rafter_transport.registry import Registry
from rafterd.counters import Counter
from rafterd.multiraft.shared import SharedState

CLOSED_SECONDS: Final = 3
"""For this long, a missing link may only be reconnecting."""


class ClosedPort(NamedTuple):
    """The node `source` has no link to this shard of `node`."""

    source: int
    node: int
    shard: int

    def pack(self) -> int:
        """Return it as one word, which is never 0."""
        return (self.source << 32) | (self.node << 16) | self.shard

    @classmethod
    def unpack(cls, word: int) -> ClosedPort:
        """Reverse `pack`."""
        return cls(word >> 32, (word >> 16) & 0xFFFF, word & 0xFFFF)


class WatchedLinks(Protocol):
    """The part of the exchanger that `PortWatch` uses."""

    def is_up(self, node: int, shard: int) -> bool:
        """Whether items can be posted to this shard."""

    def pulse(self, node: int, shard: int) -> None:
        """Send a keepalive to a shard, or begin to dial it."""

    def present_hellos(self) -> Mapping[int, Hello]:
        """Return the nodes that are connected to this shard."""


@dataclass(eq=False, repr=False)
class PortWatch:
    """Publishes how many ports a shard finds closed, and the first of them. Runs on its loop."""

    shard: int
    shared: SharedState
    registry: Registry
    links: WatchedLinks

    def __post_init__(self) -> None:
        self._seconds: dict[ClosedPort, int] = {}

    def housekeep(self) -> None:
        """Call it once a second."""
        self._seconds = {port: self._seconds.get(port, 0) + 1 for port in self._missing_links()}
        closed = [port for port, seconds in self._seconds.items() if seconds > CLOSED_SECONDS]
        self.shared.set_counter(self.shard, Counter.PEER_PORTS_CLOSED, len(closed))
        self.shared.set_counter(self.shard, Counter.CLOSED_PORT, closed[0].pack() if closed else 0)

    def _missing_links(self) -> Iterator[ClosedPort]:
        own, links = self.registry.local_node, self.links
        present = links.present_hellos()
        # Each node begins with its successor, so that together they name the ports of all.
        for node in sorted(self.registry.nodes(), key=lambda node: (node < own, node)):
            if node == own or not (node in present or links.is_up(node, 0)):
                continue
            # No report reaches a node whose first port is closed, so it has to notice by itself.
            if self.shard == 0 and node not in present:
                yield ClosedPort(node, own, 0)
            for shard in range(
                self.shard, self.registry.shard_count(node) or 0, self.shared.shards
            ):
                if not links.is_up(node, shard):
                    links.pulse(node, shard)
                    yield ClosedPort(own, node, shard)
