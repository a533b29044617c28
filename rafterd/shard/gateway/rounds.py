"""The rounds of a gateway: those of the engine, without replicas and a log."""

import asyncio
from collections.abc import Callable
from typing import Any

from rafter_transport.exchanger import Exchanger
from rafterd.kv_service.router.rerouter import Rerouter
from rafterd.multiraft.engine.interfaces import RoundScheduler
from rafterd.multiraft.routing.waves import Waves


class GatewayRounds(RoundScheduler):
    """The router needs it first, so the other parts are set later, before the first round."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        links: Exchanger,
        on_fatal: Callable[[BaseException], None],
    ) -> None:
        self.rerouter: Rerouter
        self.waves: Waves
        self.flush_replies: Callable[[], None]
        self._loop = loop
        self._links = links
        self._on_fatal = on_fatal
        # Bound once, since compiled code would look up both for each round.
        self._call_soon: Callable[[Callable[[], None]], object] = loop.call_soon
        self._next_round = self._round
        self._is_scheduled = False
        self._is_stopped = False

    def schedule(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            self._call_soon(self._next_round)

    def call_later(self, seconds: float, callback: Callable[[], object]) -> Callable[[], object]:
        timer: Any = self._loop.call_later(seconds, callback)  # uvloop's is no TimerHandle
        cancel: Callable[[], object] = timer.cancel
        return cancel

    def _round(self) -> None:
        if self._is_stopped:
            return
        self._is_scheduled = False
        try:
            self.rerouter.advance()
            self.waves.begin_round()
            self._links.flush()
            self.flush_replies()
            self.waves.end_round()
        except Exception as failure:  # noqa: BLE001 - a broken invariant stops the shard
            self.close()
            self._on_fatal(failure)

    def close(self) -> None:
        """Run no further round."""
        self._is_stopped = True
