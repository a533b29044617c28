"""Has the nodes count the load of a gateway: see `rafterd.shard.guest_desk` for their side.

Once a second, unless nothing has changed, the gateway tells all nodes its state. When its *home*
answers, that node gets what was counted since the last report. A report is never repeated, so
nothing counts twice. If the home is silent for a second, a node that has answered takes its place.
"""

from rafter_core.features import CLUSTER_CLIENTS_LEVEL
from rafterd.counters import Counter
from rafterd.multiraft.admin import Handlers
from rafterd.serving.front import ClientFront
from rafterd.serving.status.guest_load import LoadMeter
from rafterd.shard.gateway.host import GatewayHost
from rafterd.shard.guest_desk import GuestLoad, GuestState, StateNoted


class LoadReports:
    """Call it on the shard's loop."""

    def __init__(self, host: GatewayHost, front: ClientFront, counters: memoryview) -> None:
        self._host, self._front, self._counters = host, front, counters
        self._meter = LoadMeter(front.clients, counters)
        self._told: dict[int, GuestState | None] = {}  # by connected node
        self._awaited: set[int] = set()
        self.handlers: Handlers = {StateNoted: self._on_noted}

    def link_changed(self, node: int, is_up: bool) -> None:
        """Follow the link to shard 0 of a node."""
        self._told.pop(node, None)
        self._awaited.discard(node)
        if is_up:
            self._told[node] = None
        elif node == self._front.cluster.home:
            self._front.cluster.home = 0
            self._told = dict.fromkeys(self._told)

    def tick(self) -> None:
        """Tell the state to nodes that have just connected."""
        if None in self._told.values():
            self._tell(is_due=False)

    def housekeep(self) -> None:
        """Begin the next report. Call it once a second."""
        cluster = self._front.cluster
        if cluster.home in self._awaited:
            answered = (node for node in self._told if node not in self._awaited)
            cluster.home = next(answered, cluster.home)
        self._tell(is_due=self._meter.has_news())

    def _tell(self, *, is_due: bool) -> None:
        if self._front.feature_level < CLUSTER_CLIENTS_LEVEL:
            return
        clients = len(self._front.clients.connections)
        state = GuestState(clients, bool(self._counters[Counter.IS_SATURATED]))
        for node, told in self._told.items():
            if (is_due or told != state) and state.post(self._host.exchanger, node, 0):
                self._told[node] = state
                self._awaited.add(node)
                self._host.scheduler.schedule()

    def _on_noted(self, node: int, _shard: int, _noted: StateNoted) -> None:
        cluster = self._front.cluster
        cluster.home = cluster.home or node
        self._awaited.discard(node)
        if node == cluster.home and self._meter.has_news():
            self._meter.report(lambda packed: GuestLoad(packed).post(self._host.exchanger, node, 0))
            self._host.scheduler.schedule()
