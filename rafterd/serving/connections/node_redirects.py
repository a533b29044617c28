"""Implements CLIENT TRACKING REDIRECT to a connection on another shard of the node.

The target is pinned to its shard when it is found.
"""

from collections.abc import Callable
from typing import Any, Final
from weakref import WeakValueDictionary

from rafter_kv.server.front_end.caching.redirect import LocalRedirect, Redirect
from rafter_kv.server.front_end.front_end import ClientRegistry
from rafterd.multiraft.admin import AdminMessage, Handlers
from rafterd.serving.connections.client_search import ClientSearch

PIN: Final = "pin-client"
"""A query with a client id. The shard that has the client answers with its own number."""
_RETRY_SECONDS: Final = 0.05

Post = Callable[[int, AdminMessage], bool]
"""Queues a message for a shard of this node; returns False if the link refuses it."""


class Invalidate(AdminMessage, tag="invalidate"):
    """Goes to the shard of a target. `keys` is None for all keys."""

    is_local = True
    client_id: int
    keys: list[bytes] | None


class TargetGone(AdminMessage, tag="target-gone"):
    """Answers `Invalidate` if the target has closed its connection."""

    is_local = True
    client_id: int


class _RemoteRedirect(Redirect):
    def __init__(self, client_id: int, shard: int, post: Post, missed: set[Redirect]) -> None:
        super().__init__(client_id)
        self.shard = shard
        self._post = post
        self._missed = missed

    def send(self, keys: list[bytes] | None) -> None:
        if not (self.is_broken or self._post(self.shard, Invalidate(self.client_id, keys))):
            self._missed.add(self)


class NodeRedirects:
    """Both ends of the redirections of one shard. Runs on that shard's event loop."""

    def __init__(
        self,
        shard: int,
        clients: ClientRegistry,
        search: ClientSearch,
        post: Post,
        call_later: Callable[..., Any],
    ) -> None:
        self._shard = shard
        self._clients = clients
        self._search = search
        self._post = post
        self._call_later = call_later
        self._remote = WeakValueDictionary[int, _RemoteRedirect]()
        self._missed: set[Redirect] = set()
        self.handlers: Handlers = {
            Invalidate: self._on_invalidate,
            TargetGone: lambda _node, _shard, gone: self._break(gone.client_id),
        }

    def find(self, client_id: int, finish: Callable[[Redirect | None], None]) -> None:
        """Call `finish` later with the way to a client, or with None if no shard has it."""

        def answered(answers: list[Any]) -> None:
            shard = next((answer for answer in answers if answer is not None), None)
            finish(None if shard is None else self._redirect(client_id, shard))

        if not self._search.ask([PIN, client_id], answered):
            # A pool may open many connections at once. Each search ends within seconds.
            self._call_later(_RETRY_SECONDS, self.find, client_id, finish)

    def _redirect(self, client_id: int, shard: int) -> Redirect:
        if shard == self._shard:
            return LocalRedirect(client_id, self._clients.connections)
        redirect = _RemoteRedirect(client_id, shard, self._post, self._missed)
        return self._remote.setdefault(client_id, redirect)

    def pin(self, client_id: int) -> int | None:
        """Answer PIN."""
        target = self._clients.connections.get(client_id)
        return self._shard if target is not None and target.pin() else None

    def poll(self) -> None:
        """Invalidate all keys at the targets whose link has refused an item."""
        for redirect in [*self._missed]:
            self._missed.remove(redirect)
            redirect.send(None)

    def _on_invalidate(self, _node: int, shard: int, message: Invalidate) -> None:
        redirect = LocalRedirect(message.client_id, self._clients.connections)
        redirect.send(message.keys)
        if redirect.is_broken:
            self._post(shard, TargetGone(message.client_id))

    def link_lost(self, shard: int) -> None:
        """Break the redirections to a shard that has ended: its client ids may be used again."""
        for redirect in [*self._remote.values()]:
            if redirect.shard == shard:
                self._break(redirect.client_id)

    def _break(self, client_id: int) -> None:
        redirect = self._remote.pop(client_id, None)
        if redirect is not None:
            redirect.set_broken()
