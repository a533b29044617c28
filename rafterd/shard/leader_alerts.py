"""Brings a new leader to the attention of all routers at once.

The shards of a node read the leaders from shared memory, which wakes nobody. So the shard that
learns of one alerts the others. Shard 0 then also tells other nodes and gateways, whose shard 0
alerts theirs. A lost alert costs time only, since ticks do the same work.
"""

from collections.abc import Callable

from rafterd.kv_service.kv_routing import KvRouting
from rafterd.multiraft.admin import AdminMessage, Handlers
from rafterd.multiraft.leaders.leader_exchange import LeaderExchange


class LeadersChanged(AdminMessage, tag="leaders-changed"):
    """The shared memory names a new leader of some group."""

    is_local = True


class LeaderAlerts:
    """On the loop of one shard. `sisters` are the node's other shards, as (node, shard)."""

    def __init__(
        self,
        host: KvRouting,
        exchange: LeaderExchange | None,
        sisters: list[tuple[int, int]],
        call_soon: Callable[[Callable[[], None]], object],
    ) -> None:
        self._host, self._exchange = host, exchange
        self._sisters, self._call_soon = sisters, call_soon
        self._is_due = False
        self.handlers: Handlers = {LeadersChanged: lambda *_: self._follow()}
        if exchange is not None:
            exchange.on_leader = self.alert

    def alert(self) -> None:
        """Report a new leader. All those of one iteration of the loop share an alert."""
        if not self._is_due:
            self._is_due = True
            self._call_soon(self._send)

    def _send(self) -> None:
        self._is_due = False
        for node, shard in self._sisters:
            LeadersChanged().post(self._host.exchanger, node, shard)
        self._host.scheduler.schedule()
        self._follow()

    def _follow(self) -> None:
        self._host.router.leaders_changed()
        if self._exchange is not None:
            self._exchange.tick()
