"""The scripting interface of a group's service, which does not depend on Lua."""

from collections.abc import Iterable

from mypy_extensions import mypyc_attr

from rafterd.multiraft.routing.requests import Request


@mypyc_attr(allow_interpreted_subclasses=True)
class ScriptHooks:
    """Implemented by `ScriptService`; called on the shard's loop."""

    def __init__(self) -> None:
        self.is_evaluating = False
        """Whether `evaluate` is still at work. Nothing may be proposed meanwhile."""

    def evaluate(self, queue: Iterable[Request], now_ms: int) -> None:
        """Replace the scripts of the first writes of the queue with their effects.

        No entry may be in flight. Evaluated requests get `now_ms` as their `timestamp_ms`. They
        depend on each other: the service proposes them next, in order and with that timestamp.
        """
        raise NotImplementedError

    def receive(self, request: Request) -> None:
        """Answer one of the DIRECT_REQUESTS, now or later."""
        raise NotImplementedError

    def lock_wait_ended(self, request: Request) -> None:
        """Answer an OPEN that has got its locks, or a refusal."""
        raise NotImplementedError

    def prepare(self, request: Request) -> None:
        """Replace PREPARED with the effects of its workspace, or refuse the request."""
        raise NotImplementedError

    def expiry_ms(self, now_ms: int) -> int:
        """Return up to which time keys may be removed: open transactions still see later ones."""
        raise NotImplementedError

    def requests_ended(self) -> None:
        """Record that writes were applied or dropped, or that reads have left the queue."""
        raise NotImplementedError

    def leadership_lost(self) -> None:
        """Discard all overlays, and reject the requests that use them."""
        raise NotImplementedError
