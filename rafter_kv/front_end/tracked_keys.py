"""The keys that clients of one shard remember, and the messages that tell them to forget."""

from __future__ import annotations

from collections import OrderedDict
from typing import TYPE_CHECKING, Final

from rafter_kv.resp.push_encoding import encode_push

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from rafter_kv.front_end.client_tracking import ClientTracking
    from rafter_kv.front_end.message_hub import Subscriber

KEYS_MAX: Final = 1_000_000
"""Above this the clients are told to forget the key that was tracked first."""
_FORGET_ALL: Final = encode_push([b"invalidate", None], 3)


class TrackedKeys:
    """Keys by the ids of the clients that read them since they changed.

    `on_count` is told how many clients track anything, before the first of them reads. A client
    that is gone stays among the ids until the key changes.
    """

    __slots__ = ("_broadcast", "_clients", "_ids", "_on_count")

    def __init__(self, on_count: Callable[[int], None]) -> None:
        self._on_count = on_count
        self._ids: OrderedDict[bytes, set[int]] = OrderedDict()
        self._clients: dict[int, Subscriber] = {}
        self._broadcast: dict[int, Subscriber] = {}

    def begin(self, client_id: int, client: Subscriber, tracking: ClientTracking) -> None:
        """Let a client hear of changes from now on."""
        _leave_redirect(client)
        client.tracking = tracking
        if tracking.redirect is not None:
            tracking.redirect.sources[client] = None
        self._clients[client_id] = client
        if tracking.is_broadcast:
            self._broadcast[client_id] = client
        self._on_count(len(self._clients))

    def end(self, client_id: int, client: Subscriber) -> None:
        """Let a client hear of no more changes; it may never have."""
        _leave_redirect(client)
        client.tracking = None
        if self._clients.pop(client_id, None) is not None:
            self._broadcast.pop(client_id, None)
            self._on_count(len(self._clients))

    def remember(self, client_id: int, keys: Iterable[bytes]) -> None:
        """Take note that a client will know these keys: call it before they are read."""
        ids = self._ids
        for key in keys:
            known = ids.get(key)
            if known is None:
                ids[key] = {client_id}
            else:
                known.add(client_id)
        while len(ids) > KEYS_MAX:
            self.changed([next(iter(ids))])

    def written(self, client_id: int, keys: Iterable[bytes]) -> None:
        """Take note that a client changes these keys itself and wants to hear nothing of it."""
        for key in keys:
            known = self._ids.get(key)
            if known is not None:
                known.discard(client_id)
                if not known:
                    del self._ids[key]

    def changed(self, keys: Sequence[bytes]) -> None:
        """Tell the clients that remember a key to forget it."""
        for key in keys:
            ids = self._ids.pop(key, None)
            if ids is None:
                continue
            push = encode_push([b"invalidate", [key]], 3)
            for client_id in ids:
                client = self._clients.get(client_id)
                if client is not None:
                    _send(client, [key], push)
        for client in self._broadcast.values():
            _broadcast(client, keys)

    def flushed(self) -> None:
        """Tell all clients to forget everything: all keys are gone, or changes were missed."""
        self._ids = OrderedDict()
        for client in self._clients.values():
            _send(client, None, _FORGET_ALL)


def _broadcast(client: Subscriber, keys: Sequence[bytes]) -> None:
    assert client.tracking is not None, "it broadcasts"
    for prefix in client.tracking.prefixes or (b"",):
        found = [key for key in keys if key.startswith(prefix)]
        if found:
            _send(client, found, encode_push([b"invalidate", [*found]], 3))


def _leave_redirect(client: Subscriber) -> None:
    if client.tracking is not None and client.tracking.redirect is not None:
        del client.tracking.redirect.sources[client]


def _send(client: Subscriber, keys: list[bytes] | None, push: bytes) -> None:
    tracking = client.tracking
    if tracking is None:
        return
    if tracking.redirect is not None:
        tracking.redirect.send(keys)
    elif client.protocol > 2:  # as in Redis, RESP2 needs REDIRECT
        client.push(push)
