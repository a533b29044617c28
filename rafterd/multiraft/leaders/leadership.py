"""Transfers the leadership of a shard's groups: away from this node, and to preferred leaders.

A shard is unwilling to lead while its node stops or is sick, while its disk is full, and while it
applies its log after a start. It then says so every second to all shards that share a group with
it. Nobody transfers leadership to an unwilling shard. So when all nodes stop or stall together,
they do not pass the groups round.

With `raft.first_leader = "spread"` each group has a preferred leader. If another node leads, it
transfers the leadership once the preferred leader has been connected for a while and has caught up.
The pause before the next transfer grows each time, whatever the result: a group does not follow a
node that keeps failing, and a sleeping group is not woken again and again. A group that an operator
has moved stays where it is until its next election.

The server may also rank the nodes by their zones. A leader then transfers in the same way to any
node of a better rank, so the second-best zone leads while the best is down.

A lower handicap counts before all preferences: see `handicaps`.

A new leader serves nothing until it has applied its log. So no transfer goes to a replica that is
behind in that, and one that wins an election passes the group on. A leader that has to go waits
only so long, as followers may never catch up under load: then it takes the one with the least lag.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from rafter_core import NO_NODE, ProgressMode
from rafter_transport.exchanger import Exchanger
from rafterd.multiraft.admin import AdminMessage, Handlers
from rafterd.multiraft.counters import Counter
from rafterd.multiraft.engine.engine import Engine
from rafterd.multiraft.engine.member_changes import transfer
from rafterd.multiraft.engine.raft_sender import ShardCounts
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.leaders.handicaps import VALID_SECONDS, Handicapped, Handicaps
from rafterd.multiraft.placement import node_of, shard_of_group

UNWILLING_SECONDS: Final = 3.0
"""How long a shard's refusal to lead remains in effect."""
SETTLED_SECONDS: Final = 10.0
"""How long a preferred leader must have been connected before it gets its groups back."""
PAUSE_SECONDS: Final = 10.0
"""The first pause between two transfers of a group to its preferred leader; each pause doubles."""
PAUSE_SECONDS_MAX: Final = 640.0
ENTRIES_BEHIND_MAX: Final = 8
"""A follower that lacks at most this many entries has caught up.

Under load a follower always lacks a few. The leader waits for them during the transfer.
"""
RECOVERY_SECONDS: Final = 5.0
"""How long a shard stays unwilling after its node was sick."""
MANUAL_SECONDS: Final = 5.0
"""A change of leader counts as manual for this long after the request of an operator."""
OUTDONE_SECONDS: Final = 10
"""How long a leader bears a handicap that began while it led. Mostly, all replicas got it."""
PATIENCE_SECONDS: Final = 30.0
"""How long a leader that has to go waits for a follower that has applied its log."""
STOP_PATIENCE_SECONDS: Final = 1.0
"""The same while its node stops."""


class Unwilling(AdminMessage, tag="unwilling"):
    """The sender refuses leadership for `UNWILLING_SECONDS`."""

    unused: int = 1


class Lead(AdminMessage, tag="lead"):
    """Asks the receiver to take over the leadership of a group."""

    group: int


@dataclass(eq=False, repr=False, kw_only=True)
class Leadership:
    """Decides when the groups of one shard change their leader. Call it on the shard's event loop.

    `is_replayed` returns whether the groups have applied what their logs had committed at the
    start.
    """

    node: int
    preferred_leader: Callable[[int], int]
    shard: int
    engine: Engine
    links: Exchanger
    shard_counts: ShardCounts
    counters: memoryview
    now_seconds: Callable[[], float]
    is_replayed: Callable[[], bool]
    is_sick: Callable[[], bool]

    def __post_init__(self) -> None:
        self._rank: Callable[[int], int] = lambda _node: 0
        self._recovered_seconds = 0.0
        self._is_stopping = self._is_handing_over = False
        self._unwilling_until: dict[tuple[int, int], float] = {}
        self._connected_since: dict[tuple[int, int], float] = {}
        # Groups that have had a leader since this process started.
        self._had_leader: set[int] = set()
        # Groups that this node leads, but another node should.
        self._misplaced: set[int] = set()
        # Groups that this node leads on the request of an operator.
        self._pinned: set[int] = set()
        # By group: the end of the current pause, and the length of the next one. Every replica
        # keeps count when the preferred leader takes over, as each may be the next leader.
        self._pauses: dict[int, tuple[float, float]] = {}
        # By group: until when a takeover by this node counts as manual.
        self._manual_until: dict[int, float] = {}
        # By group: the index to apply before this node asks for that takeover.
        self._takeovers: dict[int, int] = {}
        # By group that this node has to give up: when it first and last looked for a successor.
        self._searches: dict[int, tuple[float, float]] = {}
        # By group that is due to return: its last index a second ago.
        self._last_indexes: dict[int, int] = {}
        # By group and node: until when the lag of a follower that lacked entries is unknown.
        self._fetching: dict[tuple[int, int], float] = {}
        self.handicaps = Handicaps(self.shard_counts, self.now_seconds)
        # By group that this node leads: for how many seconds another has had a lower handicap.
        self._outdone: dict[int, int] = {}
        # Groups whose present handicap began before this node was elected.
        self._elected_handicapped: set[int] = set()
        self.handlers: Handlers = {
            Handicapped: self.handicaps.receive,
            Unwilling: self._on_unwilling,
            Lead: lambda _node, _shard, lead: self.take_over(lead.group),
        }

    # Events -----------------------------------------------------------------------------------

    def route_changed(self, group: int, leader: int) -> None:
        """Record the new leader of a group of this shard, 0 if the group has none."""
        had_leader = group in self._had_leader
        if leader:
            self._had_leader.add(group)
        if leader != self.node:
            self._misplaced.discard(group)
            self._pinned.discard(group)
            self._searches.pop(group, None)
            if leader and self._is_better(leader, group):
                self._begin_pause(group)
            return
        if group in self.handicaps.own:
            self._elected_handicapped.add(group)
        if had_leader and not self.engine.replicas[group].node.is_successor:
            self.counters[Counter.LEADERS_LOST_TOTAL] += 1
        if self._manual_until.pop(group, 0.0) > self.now_seconds():
            self._pinned.add(group)
        self._judge(group)

    def use_ranks(self, rank: Callable[[int], int]) -> None:
        """Prefer nodes with a lower `rank(node)`. This overrides earlier manual transfers."""
        self._rank = rank
        self._pinned.clear()
        self._pauses.clear()
        self.preference_changed(self.engine.replicas)

    def preference_changed(self, groups: Iterable[int]) -> None:
        """Record that these groups may have another preferred leader."""
        for group in groups:
            replica = self.engine.replicas.get(group)
            if replica is not None and replica.is_leader:
                self._judge(group)

    def _judge(self, group: int) -> None:
        """Decide whether a group that this node leads should go elsewhere."""
        is_home = self.preferred_leader(group) in (NO_NODE, self.node)
        if group in self._pinned or (is_home and not self._rank(self.node)):
            self._misplaced.discard(group)
        else:
            self._misplaced.add(group)

    def link_changed(self, node: int, shard: int, is_up: bool) -> None:
        """Record that the link to a shard has come up or gone down."""
        if is_up:
            self._connected_since[node, shard] = self.now_seconds()
            # The shard may have restarted. If it is still unwilling, it repeats that every second.
            self._unwilling_until.pop((node, shard), None)

    def _on_unwilling(self, node: int, shard: int, _message: Unwilling) -> None:
        self._unwilling_until[node, shard] = self.now_seconds() + UNWILLING_SECONDS

    # Manual transfers -------------------------------------------------------------------------

    def request_takeover(self, node: int, group: int) -> bool:
        """Ask a node to take over the leadership of a group.

        Returns False if the node cannot be reached now.
        """
        count = self.shard_counts.shard_count(node)
        if not count:
            return False
        shard = shard_of_group(group, count)
        if (node, shard) == (self.node, self.shard):
            self.take_over(group)
            return True
        return Lead(group).post(self.links, node, shard)

    def take_over(self, group: int) -> None:
        """Ask the leader of a group for the leadership, on the request of an operator.

        This node first applies what is committed now, and gives up after `MANUAL_SECONDS`.
        If this node leads already, the group stays here until its next election.
        """
        replica = self.engine.replicas.get(group)
        if replica is None or self._is_unwilling():
            return
        if replica.is_leader:
            self._pinned.add(group)
            self._misplaced.discard(group)
            return
        if self.handicaps.excess(replica.leader, group) < 0:
            return
        self._manual_until[group] = self.now_seconds() + MANUAL_SECONDS
        self._takeovers.setdefault(group, replica.node.commit)
        self.engine.for_each_of((replica,), self._continue_takeover)

    def _continue_takeover(self, replica: Replica) -> None:
        group, handicaps = replica.group, self.handicaps
        is_due = replica.node.applied >= self._takeovers[group] or group in handicaps.own_lags
        if is_due and not handicaps.is_ahead(replica.leader, group):
            del self._takeovers[group]
            self._manual_until[group] = self.now_seconds() + MANUAL_SECONDS
            _transfer(replica, self.node)

    # Transfers away from this node ------------------------------------------------------------

    def begin_stop(self) -> None:
        """Refuse leadership from now on, as this node stops."""
        self._is_stopping = True
        self._send_unwilling()

    def housekeep(self) -> None:
        """Transfer the groups that another node should lead. Call it once a second."""
        if message := self.handicaps.message():
            self._tell_neighbours(message)
        was_sick = self.now_seconds() < self._recovered_seconds
        if self.is_sick():
            self._recovered_seconds = self.now_seconds() + RECOVERY_SECONDS
        # Peers that fall sick too get a second to say so.
        self._is_handing_over = self._is_unwilling() and (was_sick or not self.is_sick())
        if self._is_unwilling():
            self._send_unwilling()
            self.poll()
        elif was_sick or not self.is_replayed():
            # A new leader would keep commands waiting until it has applied its log.
            self._send_unwilling()
        else:
            self._give_up_outdone()
            self._return_groups()
        if self.handicaps.own_lags:
            self.engine.for_each_in(self.handicaps.own_lags, self._pass_on)

    def poll(self) -> None:
        """Retry handovers several times a second: no follower is active after a quorum check."""
        if self._is_handing_over:
            self.hand_over()
        if self._takeovers:
            self._takeovers = {
                group: index
                for group, index in self._takeovers.items()
                if self._manual_until.get(group, 0.0) > self.now_seconds()
                and not self._is_unwilling()
            }
            self.engine.for_each_in(self._takeovers, self._continue_takeover)

    def hand_over(self) -> None:
        """Transfer each group that this node leads to its best follower, if one can lead."""
        seconds = STOP_PATIENCE_SECONDS if self._is_stopping else PATIENCE_SECONDS
        self.engine.for_each(lambda replica: self._hand_over(replica, seconds))

    def hand_over_one(self, replica: Replica, patience_seconds: float = PATIENCE_SECONDS) -> None:
        """Transfer one group, if this node leads it, to its best follower, if one can lead."""
        self.engine.for_each_of((replica,), lambda _: self._hand_over(replica, patience_seconds))

    def choose_successor(self, replica: Replica, members: Sequence[int]) -> int:
        """Return the first of some Raft IDs that can serve at once, or 0 to wait for one.

        Call it several times a second. After `PATIENCE_SECONDS`, any that is connected will do.
        """
        group = replica.group
        is_overdue = self._searched_seconds(group) >= PATIENCE_SECONDS
        nodes = [node for node in map(node_of, members) if self._is_connected(node, group)]
        found = [node for node in nodes if self._can_serve(node, group)]
        if not found and is_overdue:
            fit = [node for node in nodes if self._is_fit(node, group)]
            found = self._least_lagging(fit or nodes, group)
        return replica.id_on(found[0]) if found and not replica.node.status().transferee else 0

    def has_successors(self) -> bool:
        """Whether this node leads a group that another node could lead."""
        return any(
            replica.is_leader and any(self._is_fit(node, replica.group) for node in replica.voters)
            for replica in self.engine.replicas.values()
        )

    def _is_unwilling(self) -> bool:
        # With a full disk here, other nodes may still have space.
        return self._is_stopping or self.engine.is_disk_full or self.is_sick()

    def _give_up_outdone(self) -> None:
        """Transfer groups to lower handicaps. Peers get a second to report one of their own."""
        replicas, excess = self.engine.replicas, self.handicaps.excess
        outdone = {
            group
            for group in self.handicaps.own
            if group in replicas and replicas[group].is_leader
            for node in replicas[group].voters
            if excess(node, group) < 0 and self._can_serve(node, group, VALID_SECONDS)
        }
        self._outdone = {group: self._outdone.get(group, 0) + 1 for group in sorted(outdone)}
        self._elected_handicapped.intersection_update(self.handicaps.own)
        due = [
            group
            for group, seconds in self._outdone.items()
            if seconds > (1 if group in self._elected_handicapped else OUTDONE_SECONDS)
        ]
        if due:
            self.engine.for_each_of([replicas[group] for group in due], self._give_up)

    def _give_up(self, replica: Replica) -> None:
        group = replica.group
        for node in sorted(replica.voters, key=self._rank) if replica.is_leader else ():
            is_better = self.handicaps.excess(node, group) < 0
            if is_better and self._can_serve(node, group) and _has_caught_up(replica, node):
                _transfer(replica, node)
                return

    def _pass_on(self, replica: Replica) -> None:
        """As a new leader that still applies its log, transfer to a follower that is far ahead."""
        if not replica.is_leader or replica.applied.term == replica.node.term:
            return
        group = replica.group
        for node in sorted(replica.voters, key=lambda node: self.handicaps.lag(node, group)):
            is_fit = self._is_fit(node, group, VALID_SECONDS) and _has_caught_up(replica, node)
            if is_fit and self.handicaps.is_ahead(node, group):
                _transfer(replica, node)
                return

    def _send_unwilling(self) -> None:
        self._tell_neighbours(Unwilling())

    def _tell_neighbours(self, message: AdminMessage) -> None:
        neighbours = set()
        for replica in self.engine.replicas.values():
            for node in replica.members:
                count = self.shard_counts.shard_count(node)
                if count and node != self.node:
                    neighbours.add((node, shard_of_group(replica.group, count)))
        for node, shard in sorted(neighbours):
            # A post without a link would dial the shard, maybe before this shard has a map.
            if self.links.is_up(node, shard):
                message.post(self.links, node, shard)

    def _is_fit(self, node: int, group: int, connected_seconds: float = 0.0) -> bool:
        """Whether another node may lead a group: it is willing, and connected for long enough."""
        count = self.shard_counts.shard_count(node)
        if not count or node == self.node:
            return False
        peer = node, shard_of_group(group, count)
        now_seconds = self.now_seconds()
        return (
            self.links.is_up(*peer)
            and self._connected_since.get(peer, 0.0) + connected_seconds <= now_seconds
            and self._unwilling_until.get(peer, 0.0) <= now_seconds
        )

    def _is_connected(self, node: int, group: int) -> bool:
        count = self.shard_counts.shard_count(node)
        return self.links.is_up(node, shard_of_group(group, count)) if count else False

    def _can_serve(self, node: int, group: int, connected_seconds: float = 0.0) -> bool:
        """Whether another node is fit, and has applied about as much as this one."""
        is_fit = self._is_fit(node, group, connected_seconds)
        return is_fit and not self.handicaps.is_behind(node, group)

    def _least_lagging(self, nodes: Iterable[int], group: int) -> list[int]:
        lags = {node: self.handicaps.lag(node, group) for node in nodes}
        return [node for node, lag in lags.items() if lag == min(lags.values())]

    def _searched_seconds(self, group: int) -> float:
        """Note that a group needs a successor, and return for how long it has without a break."""
        now_seconds = self.now_seconds()
        first, last = self._searches.get(group, (now_seconds, now_seconds))
        if now_seconds - last > PAUSE_SECONDS:
            first = now_seconds
        self._searches[group] = first, now_seconds
        return now_seconds - first

    def _hand_over(self, replica: Replica, patience_seconds: float) -> None:
        if not replica.is_leader:
            return
        group = replica.group
        if self._searched_seconds(group) < patience_seconds:
            fit = [node for node in replica.voters if self._can_serve(node, group)]
        else:
            active = [node for node in replica.voters if _most_advanced(replica, (node,))]
            fit = self._least_lagging([n for n in active if self._is_fit(n, group)], group)
        ranks = {n: (self.handicaps.excess(n, replica.group), self._rank(n)) for n in fit}
        if len({*ranks.values()}) > 1:
            fit = [node for node in fit if _has_caught_up(replica, node)] or fit
            best = min(ranks[node] for node in fit)
            fit = [node for node in fit if ranks[node] == best]
        target = _most_advanced(replica, fit) if fit else 0
        if target:
            _transfer(replica, target)

    # Transfers to preferred leaders -----------------------------------------------------------

    def _return_groups(self) -> None:
        now_seconds = self.now_seconds()
        due = [
            self.engine.replicas[group]
            for group in sorted(self._misplaced)
            if self._pauses.get(group, (0.0, 0.0))[0] <= now_seconds
            and group in self.engine.replicas
            and self._better_leaders(self.engine.replicas[group])
        ]
        if due:
            self.engine.for_each_of(due, self._return_group)
        self._last_indexes = {replica.group: replica.node.last_index for replica in due}
        self._fetching = {key: end for key, end in self._fetching.items() if end > now_seconds}

    def _return_group(self, replica: Replica) -> None:
        group = replica.group
        for node in self._better_leaders(replica) if replica.is_leader else ():
            if not _has_stored(replica, node, self._last_indexes.get(group, 0)):
                # It may store a long backlog at once, and needs time to notice and report its lag.
                self._fetching[group, node] = self.now_seconds() + VALID_SECONDS
            elif (group, node) not in self._fetching and _has_caught_up(replica, node):
                self._begin_pause(replica.group)
                _transfer(replica, node)
                return

    def _is_better(self, node: int, group: int) -> bool:
        """Whether another node should lead a group rather than this one."""
        rank, own_rank = self._rank(node), self._rank(self.node)
        return rank < own_rank or (rank == own_rank and node == self.preferred_leader(group))

    def _better_leaders(self, replica: Replica) -> list[int]:
        """Return the settled voters that should lead rather than this node, the best first."""
        group, preferred = replica.group, self.preferred_leader(replica.group)
        found = [
            node
            for node in replica.voters
            if self._is_better(node, group) and self._can_serve(node, group, SETTLED_SECONDS)
            if self.handicaps.excess(node, group) <= 0
        ]
        return sorted(found, key=lambda node: (self._rank(node), node != preferred))

    def _begin_pause(self, group: int) -> None:
        """Begin the pause after a transfer to the preferred leader, unless one has begun."""
        now_seconds = self.now_seconds()
        until_seconds, pause_seconds = self._pauses.get(group, (0.0, PAUSE_SECONDS))
        if until_seconds > now_seconds:
            return
        if until_seconds + PAUSE_SECONDS_MAX < now_seconds:
            pause_seconds = PAUSE_SECONDS
        next_seconds = min(2 * pause_seconds, PAUSE_SECONDS_MAX)
        self._pauses[group] = now_seconds + pause_seconds, next_seconds


def _transfer(replica: Replica, target: int) -> None:
    transfer(replica, replica.id_on(target))


def _has_caught_up(replica: Replica, node: int) -> bool:
    return _has_stored(replica, node, replica.node.last_index)


def _has_stored(replica: Replica, node: int, index: int) -> bool:
    status, peer = replica.node.status(), replica.id_on(node)
    progress = status.progress.get(peer)
    return (
        progress is not None
        and status.membership.is_voter(peer)
        and progress.mode is ProgressMode.REPLICATE
        and progress.match + ENTRIES_BEHIND_MAX >= index
    )


def _most_advanced(replica: Replica, candidates: Iterable[int]) -> int:
    """Return the active follower that has the most entries, 0 if no candidate is active."""
    best, best_match = 0, -1
    progress_of = replica.node.status().progress
    for node in sorted(candidates):
        progress = progress_of.get(replica.id_on(node))
        if progress is not None and progress.recent_active and progress.match > best_match:
            best, best_match = node, progress.match
    return best
