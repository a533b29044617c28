"""Makes SLOWLOG, LATENCY, MONITOR and CLIENT PAUSE cover all shards of a node.

Each shard records its own clients, and the shard that gets a command queries the others. The
numbers of monitors are in shared memory, where a restarted shard finds them.
"""

from collections.abc import Callable
from typing import Any

from rafter_core.sessions.completion import deliver
from rafter_kv.results import OK, Result
from rafter_kv.server.commands.client_queries import FILTERED_QUERIES
from rafter_kv.server.front_end.caching.redirect import Redirect
from rafter_kv.server.front_end.front_end import ClientRegistry
from rafter_kv.server.front_end.in_flight.reply_slot import PENDING, ReplySlot
from rafter_kv.server.front_end.monitoring.command_watch import (
    TOO_MANY,
    CommandWatch,
    Join,
    WatchSettings,
)
from rafterd.counters import Counter
from rafterd.multiraft.admin import AdminMessage, Handlers
from rafterd.multiraft.shared import SharedState
from rafterd.serving.connections.client_search import ARRIVED, PRESENT, ClientSearch
from rafterd.serving.connections.cluster_queries import ClusterQueries
from rafterd.serving.connections.node_redirects import PIN, NodeRedirects
from rafterd.serving.connections.shard_queries import ShardLinks, ShardQueries

MONITOR_BYTES_MAX = 4 << 20
"""The unsent bytes to another shard above which lines for its monitors are dropped."""

_LOOK = "look"


class Monitored(AdminMessage, tag="monitored"):
    """Lines for the monitors of the receiving shard."""

    is_local = True
    unused: int
    lines: bytes


class NodeWatch(CommandWatch):
    """The `CommandWatch` of one shard of a node. Runs on the event loop of that shard."""

    def __init__(
        self,
        *,
        node: int,
        shard: int,
        shared: SharedState,
        clients: ClientRegistry,
        settings: WatchSettings,
        links: ShardLinks,
        call_later: Callable[..., Any],
        schedule: Callable[[], None],
    ) -> None:
        """Begin with the configured settings. `schedule` asks for a round, which sends."""
        self._node = node
        self._shard = shard
        self._shared = shared
        self._links = links
        self._schedule = schedule
        self._listening: list[int] = []  # other shards that have monitors
        super().__init__(clients.statistics, clients.pause, settings, shard, shared.shards)
        others = [other for other in range(shared.shards) if other != shard]
        self._queries = ShardQueries(node, others, links, self.answer, call_later, schedule)
        self.search = ClientSearch(shard, self._queries, self.answer)
        self._redirects = NodeRedirects(shard, clients, self.search, self._post, call_later)
        self.cluster: ClusterQueries | None = None
        self.handlers: Handlers = {
            Monitored: lambda _node, _shard, message: CommandWatch.show(self, message.lines),
            **self._queries.handlers,
            **self._redirects.handlers,
        }
        self.poll()

    @property
    def is_monitored(self) -> bool:
        """Whether any client on this node runs MONITOR."""
        return bool(self.monitors or self._listening)

    # Of this shard's connections --------------------------------------------------------------

    def use(self, settings: WatchSettings) -> None:
        self._shared.set_counter(self._shard, Counter.MONITORS, len(self.monitors))
        super().use(settings)

    def changed(self, slot: ReplySlot, position: int) -> Result:
        self.use(self.settings)
        return self.ask([_LOOK], lambda _answers: OK, slot, position)

    def ask(self, query: list[Any], join: Join, slot: ReplySlot, position: int) -> Result:
        def finish(answers: list[Any]) -> None:
            deliver((slot,), (position,), (join(answers),))
            self._schedule()

        if self.cluster is not None and self.cluster.covers(query):
            self.cluster.ask(query, finish)
            return PENDING
        if self._shared.shards == 1:
            return self.ask_own(query, join, slot, position)
        return PENDING if self.ask_shards(query, finish) else TOO_MANY

    def ask_shards(self, query: list[Any], finish: Callable[[list[Any]], None]) -> bool:
        """Call `finish` with the answers of the node's shards; False if too many queries wait."""
        may_move = query[0] in FILTERED_QUERIES and self._shared.shards > 1
        return (self.search if may_move else self._queries).ask(query, finish)

    def answer(self, query: list[Any]) -> Any:  # noqa: ANN401 - each query has its own form
        if query[0] == _LOOK:
            self.poll()
            return None
        if query[0] == PIN:
            return self._redirects.pin(query[1])
        if query[0] == PRESENT:
            return self.search.answer_present(query[1:])
        if query[0] == ARRIVED:
            return self.search.answer_arrived(query[1:])
        return super().answer(query)

    def find_redirect(self, client_id: int, finish: Callable[[Redirect | None], None]) -> None:
        """Search all shards of the node for the target of CLIENT TRACKING REDIRECT."""
        self._redirects.find(client_id, finish)

    def show(self, lines: bytes) -> None:
        """Send lines to all monitors of the node."""
        super().show(lines)
        for shard in self._listening:
            if self._links.pending_bytes(self._node, shard) < MONITOR_BYTES_MAX:
                self._post(shard, Monitored(0, lines))

    def _post(self, shard: int, message: AdminMessage) -> bool:
        self._schedule()
        return message.post(self._links, self._node, shard)

    # Of the other shards ----------------------------------------------------------------------

    def poll(self) -> None:
        """Apply the node's current monitors. Called several times a second."""
        self._redirects.poll()
        shared, listening = self._shared, []
        if shared.total(Counter.MONITORS) > len(self.monitors):
            listening = [
                shard
                for shard in range(shared.shards)
                if shard != self._shard and shared.get(shard, Counter.MONITORS)
            ]
        if listening != self._listening:
            self._listening = listening
            self.use(self.settings)

    def link_changed(self, node: int, shard: int, is_up: bool) -> None:
        if node == self._node and not is_up:
            self._queries.link_lost(shard)
            self._redirects.link_lost(shard)
