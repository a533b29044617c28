"""The target of CLIENT TRACKING REDIRECT: a connection that gets another one's invalidations."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol

from rafter_kv.resp.reply_encoding import encode_push

if TYPE_CHECKING:
    from collections.abc import Mapping

    from rafter_kv.results import Result

_CHANNEL: Final = b"__redis__:invalidate"


class Receiver(Protocol):
    """The part of a connection that invalidations need."""

    protocol: int

    @property
    def is_subscribed(self) -> bool:
        """Whether it has any subscription."""

    def push(self, data: bytes) -> None:
        """Send encoded bytes that answer no command."""


class Redirect:
    """The route to a target. It is broken once the target is known to be gone."""

    def __init__(self, client_id: int) -> None:
        self.client_id = client_id
        self.is_broken = False
        self.sources: dict[Receiver, None] = {}
        """The connections that redirect their invalidations here."""

    def set_broken(self) -> None:
        """Record that the target is gone, and tell the sources that speak RESP3, once."""
        if self.is_broken:
            return
        self.is_broken = True
        for source in self.sources:
            if source.protocol > 2:
                source.push(encode_push([b"tracking-redir-broken", self.client_id], 3))

    def send(self, keys: list[bytes] | None) -> None:
        """Invalidate keys; None stands for all keys."""
        raise NotImplementedError


class LocalRedirect(Redirect):
    """A target among the `connections` of this shard."""

    def __init__(self, client_id: int, connections: Mapping[int, Receiver]) -> None:
        super().__init__(client_id)
        self._connections = connections

    def send(self, keys: list[bytes] | None) -> None:
        """See `Redirect`. As in Redis, a RESP2 target needs a subscription to any channel."""
        target = self._connections.get(self.client_id)
        payload: Result = None if keys is None else [*keys]
        if target is None:
            self.set_broken()
        elif target.protocol > 2:
            target.push(encode_push([b"invalidate", payload], 3))
        elif target.is_subscribed:
            target.push(encode_push([b"message", _CHANNEL, payload], 2))
