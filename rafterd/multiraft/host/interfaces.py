"""The interfaces between a group host and its owner."""

import asyncio
from collections.abc import Callable
from typing import Any, NamedTuple, Protocol

from rafter_storage.segment_manager import SegmentManager
from rafter_transport.handshake import Hello
from rafter_transport.tls import PeerTls
from rafterd.multiraft.engine.environment import Environment
from rafterd.multiraft.host.events import GroupEvent
from rafterd.multiraft.settings import HostConfig
from rafterd.multiraft.shared import SharedState


class Surroundings(NamedTuple):
    """Where the groups of a host live: their node, their disk, their event loop."""

    config: HostConfig
    hello: Hello
    """The identity that this shard presents to other nodes."""
    shared: SharedState
    store: SegmentManager
    """The log of this shard, opened."""
    tls: PeerTls | None
    loop: asyncio.AbstractEventLoop
    environment: Environment
    on_fatal: Callable[[BaseException], None]
    """Report an error after which the state of this process cannot be trusted."""


class LinkOwner(Protocol):
    """The callbacks of a host about its links. They run on the loop."""

    def receive_map(self, node: int, shard: int, items: list[Any]) -> None:
        """Handle CLUSTER_MAP items. Raises DecodeError or PayloadError."""

    def link_changed(self, node: int, shard: int, is_up: bool) -> None:
        """Record a link to another shard that has come up or gone down."""


class HostOwner(LinkOwner, Protocol):
    """A host's callbacks to its owner. All but `show_life` run on the loop."""

    def takes_part(self) -> bool:
        """Return whether the groups may act: not if others say that the node lost its data."""

    def may_lead(self) -> bool:
        """Return whether replicas here may stand for election, as far as they know their groups."""

    def is_welcome(self) -> bool:
        """Return whether all other nodes have had time to reject this one."""

    def preferred_leader(self, group: int) -> int:
        """Return a group's preferred leader, or 0 if it has none."""

    def tell(self, event: GroupEvent) -> None:
        """Handle an event of a group."""

    def show_life(self) -> None:
        """Report progress during a long startup. May run on another thread."""
