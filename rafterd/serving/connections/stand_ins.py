"""Notifies a shard that it was listed as the primary of a group that has no known leader.

A cluster client needs an address for every slot, so some shard *stands in*. That client may never
learn of the real leader, so the stand-in's SCAN must cover the group.
"""

from collections.abc import Callable
from time import monotonic
from typing import Any, Final

from rafter_kv.server.front_end.discovery.expected_slots import ExpectedSlots
from rafterd.multiraft.admin import AdminMessage, Handlers

_RETRY_SECONDS: Final = 0.05
_ATTEMPTS_MAX: Final = 200

Post = Callable[[int, int, AdminMessage], bool]
"""Queues a message for a node's shard; returns False if it should be tried again."""


class StoodIn(AdminMessage, tag="stood-in"):
    """The receiver was listed as the primary of a group."""

    group: int


class StandIns:
    """Both ends of the notices of one shard. Runs on that shard's event loop."""

    def __init__(
        self,
        own: tuple[int, int],
        expected: ExpectedSlots,
        post: Post,
        call_later: Callable[..., Any],
    ) -> None:
        self._own = own
        self._expected = expected
        self._post = post
        self._call_later = call_later
        self._unsent: set[tuple[int, int, int]] = set()
        self.handlers: Handlers = {StoodIn: lambda _node, _shard, said: self._note(said.group)}

    def notify(self, node: int, shard: int, group: int) -> None:
        """Send a notice, waiting up to ten seconds for the link."""
        if (node, shard) == self._own:
            self._note(group)
        elif (node, shard, group) not in self._unsent:
            self._send(node, shard, group, _ATTEMPTS_MAX)

    def _send(self, node: int, shard: int, group: int, attempts: int) -> None:
        if self._post(node, shard, StoodIn(group)) or attempts == 1:
            self._unsent.discard((node, shard, group))
        else:
            self._unsent.add((node, shard, group))
            self._call_later(_RETRY_SECONDS, self._send, node, shard, group, attempts - 1)

    def _note(self, group: int) -> None:
        self._expected.note_stand_in(group, monotonic())
