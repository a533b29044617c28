"""What the host of a node's groups asks and tells, in another program than the server."""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Any

from rafter_core.log_event import LogEvent
from rafterd.library.api.events import Notices, PeerDown, PeerUp
from rafterd.library.host.events import GroupEvent, GroupStopped

logger = logging.getLogger(f"rafter.{__name__}")


class LibraryOwner:
    """Implements `HostOwner`; what happens goes to the readers of events.

    `voters_of` returns the voters of a group, none if it is not open here.
    """

    def __init__(self, notices: Notices, voters_of: Callable[[int], tuple[int, ...]]) -> None:
        self._notices = notices
        self._voters_of = voters_of

    def takes_part(self) -> bool:
        """Return True: there is no map of the cluster that could say otherwise."""
        return True

    def may_lead(self) -> bool:
        """Return True; see `takes_part`."""
        return True

    def is_welcome(self) -> bool:
        """Return True; see `takes_part`."""
        return True

    def preferred_leader(self, group: int) -> int:
        """Return the one of the voters that the number of the group falls on, so leaders spread."""
        voters = self._voters_of(group)
        return voters[group % len(voters)] if voters else 0

    def receive_admin(self, node: int, shard: int, items: list[Any]) -> None:
        """Pass over what the nodes of a server would tell each other."""

    def receive_map(self, node: int, shard: int, items: list[Any]) -> None:
        """Pass over what the nodes of a server would tell each other."""

    def link_changed(self, node: int, _shard: int, is_up: bool) -> None:
        """Return whether another node can be reached."""
        self._notices.tell(PeerUp(node) if is_up else PeerDown(node))

    def tell(self, event: GroupEvent) -> None:
        """Tell what has happened to a group."""
        if isinstance(event, GroupStopped):
            logger.error(LogEvent("group out of service", group=event.group, error=event.reason))
        self._notices.tell(event)

    def round_ended(self) -> None:
        """Do nothing: results have gone to their futures."""

    def show_life(self) -> None:
        """Do nothing: nobody watches over a start."""
