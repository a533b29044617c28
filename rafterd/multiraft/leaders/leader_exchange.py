"""Exchanges the leaders of groups between nodes, for groups without a replica on this node.

Shard 0 of each node announces the leaders that its own replicas know
(`rafterd/multiraft/engine/group_news.py`), each with its term. The receiver stores them in the
shared memory of its node, where every shard reads them.

After an election, nodes may report different leaders for a moment. This module keeps the last
report of each node, and the report with the newest term counts. When the link to a node breaks, its
report is deleted: a group that has lost its majority must not seem to have a leader.
"""

from collections.abc import Callable, Container
from itertools import zip_longest

from rafter_transport.payload import PayloadError
from rafterd.multiraft.admin import Handlers
from rafterd.multiraft.counters import GroupCounter
from rafterd.multiraft.engine.group_news import GroupNews, News
from rafterd.multiraft.engine.raft_sender import PeerLinks
from rafterd.multiraft.shared import NODE_ID_MAX, TERM_BITS, TERM_MASK, SharedState

GROUPS_PER_ITEM_MAX = 1024
"""The greatest number of groups in one item, so that the event loop is never blocked for long."""


class Leaders(News, tag="leaders"):
    """For each group: its leader and term."""


class LeaderExchange:
    """Sends and receives the leaders of groups. Only shard 0 has this object, on its event loop."""

    def __init__(self, shared: SharedState, links: PeerLinks, schedule: Callable[[], None]) -> None:
        self._shared = shared
        self.on_leader: Callable[[], None] = lambda: None
        """Called when another node has reported a new leader, which is in the shared memory."""
        self._routes = shared.of_groups(GroupCounter.ROUTE)
        self._news = GroupNews(
            Leaders,
            links,
            schedule,
            width=2,
            numbers_of=self._leader_and_term,
            known_groups=self._known_groups,
            groups_per_item_max=GROUPS_PER_ITEM_MAX,
        )
        # By group and reporting node: (term, leader). The greatest pair counts: the newest term
        # first, then a leader rather than none.
        self._reports: dict[int, dict[int, tuple[int, int]]] = {}
        self.handlers: Handlers = {Leaders: self._on_leaders}

    def tick(self) -> None:
        """Send the leaders that have changed. Call it ten times a second."""
        routes = self._shared.of_groups(GroupCounter.ROUTE)
        if routes != self._routes:
            pairs = enumerate(zip_longest(routes, self._routes, fillvalue=0))
            changed = [group for group, (new, old) in pairs if new != old]
            self._routes = routes
            self._news.add(changed)
        self._news.send()

    def link_changed(self, node: int, shard: int, is_up: bool) -> None:
        """Send all leaders to a newly connected node, or delete the reports of a lost one."""
        if shard:
            return
        if is_up:
            self._news.connected(node)
            return
        self._news.disconnected(node)
        for group, reports in self._reports.items():
            if reports.pop(node, None) is not None:
                self._publish(group, reports)

    def leader_known_to(self, nodes: Container[int], group: int) -> int:
        """Return the leader of a group according to these nodes alone; 0 if they know none."""
        reports = self._reports.get(group, {})
        return max([each for node, each in reports.items() if node in nodes], default=(0, 0))[1]

    def _on_leaders(self, node: int, _shard: int, news: Leaders) -> None:
        for group, leader, term in self._news.receive(node, news):
            if leader > NODE_ID_MAX or term > TERM_MASK:
                raise PayloadError(f"leader {leader} in term {term} is out of range")
            # The news of a group may come before the map that creates it.
            if group <= self._shared.capacity:
                reports = self._reports.setdefault(group, {})
                reports[node] = term, leader
                self._publish(group, reports)

    def _publish(self, group: int, reports: dict[int, tuple[int, int]]) -> None:
        term, leader = max(reports.values(), default=(0, 0))
        is_new = leader and (leader, term) != self._shared.heard_route(group)
        self._shared.set_heard_route(group, leader, term)
        if is_new:
            self.on_leader()

    def _known_groups(self) -> list[int]:
        """Return the groups for which a replica on this node knows a leader or a term."""
        return [group for group, word in enumerate(self._routes) if word]

    def _leader_and_term(self, group: int) -> tuple[int, int]:
        word = self._routes[group]
        return word >> TERM_BITS, word & TERM_MASK
