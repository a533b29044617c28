"""The system group, which runs on shard 0 of each node and replicates the cluster's map.

The leader updates the map from the hellos of the connected nodes. Every shard dials shard 0 of
every other node, so the leader receives all hellos, and no node has to forward a proposal. When a
node has applied a change, it publishes the map to its own shards.
"""

import logging
from collections.abc import Callable, Collection, Iterator, Mapping

from msgspec.structs import replace

from rafter_core import Entry, EntryKind
from rafter_core.features import FEATURE_LEVEL, FEATURE_LEVEL_MIN
from rafter_core.log_event import LogEvent
from rafter_core.state_machine import Update
from rafter_kv.replica_placement.quorum_risks import listed
from rafter_storage.errors import CorruptionError
from rafter_storage.group_log import GroupLog
from rafter_transport.exchanger import Exchanger
from rafter_transport.handshake import Hello
from rafterd.cluster_map.distribution import MapDistribution
from rafterd.cluster_map.layout import GroupReport, LayoutCommand
from rafterd.cluster_map.machine import ClusterMapMachine, apply_command
from rafterd.cluster_map.records import (
    Command,
    MapState,
    NodeRecord,
    RaiseLevel,
    ReplacementProgress,
    ReplaceNode,
    UpdateNode,
    create_map_command,
    pack_command,
    record_from_hello,
)
from rafterd.cluster_map.settings_changes import MARK_AS_NEW, ChangeSettings
from rafterd.cluster_map.sharding import OperatorCommand
from rafterd.cluster_map.system_members import SYSTEM_VOTERS_MAX
from rafterd.config.schema import Config
from rafterd.multiraft.engine.replica import Proposal, Replica, ReplicaListener
from rafterd.multiraft.placement import SYSTEM_GROUP, node_of

logger = logging.getLogger(f"rafter.{__name__}")

OnApplied = Callable[[str | None], None]
"""Called with None when a command is applied, or with the reason why the map refused it."""


NextLayoutChange = Callable[[MapState, Collection[int]], Command | None]

NAMED_MAX = 16
"""A refusal names at most so many gateways."""
PAGE_BYTES = 1
"""Read one record at a time: a damaged record then costs no other record."""


class _Proposal(Proposal):
    """A proposed command."""

    context = None

    def __init__(self, command: Command, on_applied: OnApplied) -> None:
        self._command = command
        self._on_applied = on_applied

    def before_apply(self) -> None:
        """Do nothing: no reads wait for this command."""

    def applied(self, result: object) -> None:
        """Pass the result on, and log a refusal."""
        assert result is None or isinstance(result, str), "the machine returns a reason or None"
        if result is not None:
            logger.warning(LogEvent("map change refused", change=self._command, reason=result))
        self._on_applied(result)

    def lost(self) -> None:
        """Do nothing: the map still lacks the change, so it will be proposed again."""


class SystemGroup(ReplicaListener):
    """Publishes the map, and proposes changes to it as the leader. Runs on the loop of shard 0."""

    def __init__(
        self,
        *,
        config: Config,
        replica: Replica,
        machine: ClusterMapMachine,
        log: GroupLog,
        present: Exchanger,
        distribution: MapDistribution,
        mark: Callable[[Replica], None],
        is_disk_full: Callable[[], bool],
        next_layout_change: NextLayoutChange = lambda _state, _present: None,
    ) -> None:
        """Publish the map at the end of the log, which may include uncommitted changes.

        As the leader, call `next_layout_change` in each tick, with the connected nodes. It returns
        the next command for the layout of the cluster, and may change the members of this group.
        """
        self._next_layout_change = next_layout_change
        self._config = config
        self._replica = replica
        self._machine = machine
        self._present = present
        self._distribution = distribution
        self._mark = mark
        self._is_disk_full = is_disk_full
        self._published = MapState()
        # The last map that needed no change, and the hellos with which it was compared.
        self._complete_map: MapState | None = None
        self._complete_hellos: dict[int, Hello] = {}
        initial_map = map_at_log_end(
            machine.state, log, replica.node.applied, replica.hard_state.commit
        )
        # A rebuilt replica begins empty, while the shard has a map from other nodes.
        if initial_map.version >= distribution.publication.version:
            distribution.publish(initial_map, is_committed=False)

    def tick(self) -> None:
        """Publish a changed map. As the leader, propose the next change that the map needs."""
        state = self._machine.state
        is_new = state.version and state is not self._published
        # While this node replays its log, the map is older than the one published at the start.
        if is_new and state.version >= self._distribution.publication.version:
            logger.info(LogEvent("map changed", version=state.version))
            self._distribution.publish(state, is_committed=True)
            self._published = state
        self._distribution.publish_level(state.feature_level)
        self._distribution.publish_sharding(state.sharding)
        is_log_end = self._replica.node.applied == self._replica.node.last_index
        self._distribution.publish_settings(state.settings, is_log_end=is_log_end)
        if not self._is_ready:
            return
        self._distribution.inform(self._outsiders(state))
        if founding := self._founding_changes(state):
            for change in founding:
                self._propose(change)
            return
        command = self._next_change(state)
        if command is None and self._has_level:
            command = self._next_layout_change(state, self._present.present_hellos().keys())
        if command is not None:
            self._propose(command)
        elif self._replica.node.has_ready():
            self._mark(self._replica)

    def report(self, progress: ReplacementProgress | GroupReport | ChangeSettings) -> None:
        """As the leader, propose the progress that group leaders have reported.

        The reporting shard repeats the report until its map shows the progress.
        """
        state = self._machine.state
        if not self._has_level or apply_command(state, progress) == state:
            return
        if isinstance(progress, ChangeSettings):
            self._propose(state.settings.patch(progress))
        else:
            self._propose(progress)

    def change_layout(
        self, command: LayoutCommand | OperatorCommand, on_applied: OnApplied
    ) -> None:
        """As the leader, propose a change that an operator has asked for; see `replace`."""
        if self._has_level:
            self._propose(command, on_applied)

    def replace(self, node: int, incarnation: int, on_applied: OnApplied) -> str | None:
        """As the leader, propose to replace an incarnation of a node.

        Returns the reason for a refusal, otherwise None. The proposal may be lost or not be made
        yet, and `on_applied` is then never called: the caller repeats the request.
        """
        hello = self._present.present_hellos().get(node)
        if hello is not None and hello.incarnation == incarnation:
            return f"node {node} is up: stop it for good before it is replaced"
        if self._is_ready:
            self._propose(ReplaceNode(node, incarnation), on_applied)
        return None

    def finalize(self, on_applied: OnApplied) -> None:
        """As the leader, propose the nodes' highest level although it is held; see `replace`."""
        if not self._has_level:
            return
        state = self._machine.state
        levels = _node_levels(state, self._present.present_hellos())
        level = max([FEATURE_LEVEL, *levels.values()])
        if level <= state.feature_level:
            on_applied(None)
        elif behind := [node for node in levels if levels[node] < level]:
            advice = f"first upgrade, start or remove node {listed(behind)}"
            on_applied(f"cannot finalize the upgrade: {advice}")
        elif older := self._gateways_below(level):
            advice = f"first upgrade or stop gateway {listed(older)}"
            on_applied(f"cannot finalize the upgrade: {advice}")
        else:
            self._propose(RaiseLevel(level), on_applied)

    def current_map(self) -> MapState | None:
        """As the leader, return the map with all changes acknowledged so far; otherwise None."""
        replica = self._replica
        is_current = replica.is_leader and replica.applied.term == replica.node.term
        return self._machine.state if is_current else None

    @property
    def _is_ready(self) -> bool:
        """Whether this replica leads and has applied its whole log, so that its map is current."""
        node = self._replica.node
        return (
            node.is_leader
            and node.applied == node.last_index
            and not self._replica.is_installing
            and not self._is_disk_full()
        )

    @property
    def _has_level(self) -> bool:
        """Whether `_is_ready`, and the map has a level at which it takes all requests."""
        return self._is_ready and self._machine.state.feature_level >= FEATURE_LEVEL_MIN

    def _gateways_below(self, level: int) -> list[int]:
        """Return some of the connected gateways that this level would shut out."""
        guests = self._present.guests
        return sorted(guest for guest in guests if guests[guest].feature_level < level)[:NAMED_MAX]

    def _outsiders(self, state: MapState) -> list[int]:
        """Return the nodes that are outside the system group, or may not rejoin it."""
        membership = self._replica.node.membership
        # A rebuilt replica begins only when its node has the map that names it.
        members = {*map(node_of, membership.voters), *membership.learners}
        return [node for node in state.nodes if node in state.replacements or node not in members]

    def _propose(self, command: Command, on_applied: OnApplied = lambda _: None) -> None:
        self._replica.propose(pack_command(command), _Proposal(command, on_applied))
        self._mark(self._replica)

    def _founding_changes(self, state: MapState) -> list[Command]:
        """For a new cluster, return the level, its mark and the records of the nodes that found it.

        The level comes first in the log. So a map at level 0 that has recorded any node belongs to
        an old cluster, whose absent nodes may have data. A node that holds upgrades offers the
        previous level, so that a cluster that is rebuilt during an upgrade can still go back.
        """
        if state.feature_level or any(record.incarnation for record in state.nodes.values()):
            return []
        present = self._present.present_hellos()
        hellos = {node: present[node] for node in state.nodes if node in present}
        voters = self._config.founders[:SYSTEM_VOTERS_MAX]
        offers = (hello.feature_level - hello.holds_upgrade for hello in hellos.values())
        level = max(FEATURE_LEVEL_MIN, min([FEATURE_LEVEL, *offers]))
        if 2 * len(hellos) <= len(voters):
            return []
        records = (record_from_hello(hello, state.nodes[node]) for node, hello in hellos.items())
        return [RaiseLevel(level), MARK_AS_NEW, *map(UpdateNode, records)]

    def _next_change(self, state: MapState) -> Command | None:
        """Return the next command that brings the map in line with the configuration and hellos."""
        if not state.groups:
            return create_map_command(self._config)
        hellos = self._present.present_hellos()
        is_new = not any(record.incarnation for record in state.nodes.values())
        if is_new and 2 * len(hellos) <= len(self._replica.node.membership.voters):
            return None  # a record without a level would make the cluster seem old
        if state.feature_level < FEATURE_LEVEL_MIN:
            # No node serves below it, so it waits neither for absent nodes nor for a hold.
            return RaiseLevel(FEATURE_LEVEL_MIN)
        if state is self._complete_map and hellos == self._complete_hellos:
            return None
        for node, hello in sorted(hellos.items()):
            known = state.nodes.get(node)
            if known is not None and known.incarnation in (0, hello.incarnation):
                record = record_from_hello(hello, known)
                if record != known:
                    return UpdateNode(record)
        level = min([FEATURE_LEVEL, *_node_levels(state, hellos).values()])
        is_held = any(hello.holds(state.feature_level) for hello in hellos.values())
        if level > state.feature_level and not is_held:
            return None if self._gateways_below(level) else RaiseLevel(level)
        self._complete_map, self._complete_hellos = state, dict(hellos)
        return None

    # `ReplicaListener` -------------------------------------------------

    def advance(self) -> None:
        """Do nothing: `tick` makes the proposals."""

    def read_confirmed(self, context: bytes) -> None:
        """Do nothing: the system group has no reads."""

    def leadership_lost(self) -> None:
        """Do nothing: the replica reports each lost proposal."""


def _node_levels(state: MapState, hellos: Mapping[int, Hello]) -> dict[int, int]:
    """Return the highest feature level that each node of the map knows.

    A node that is not connected, or whose incarnation is not the one of the map, counts as a node
    of the oldest version: its data directory may be opened by any.
    """
    levels = dict.fromkeys(state.nodes, 0)
    for node, record in state.nodes.items():
        hello = hellos.get(node)
        if hello is not None and hello.incarnation == record.incarnation:
            levels[node] = hello.feature_level
    return levels


def map_at_log_end(state: MapState, log: GroupLog, applied: int, commit: int) -> MapState:
    """Return `state` after all log entries after index `applied`, committed or not.

    A node that starts knows only that the entries up to `commit` are committed. A later entry may
    be committed too, and may exclude an incarnation that this node must then refuse. So all entries
    count, with exceptions: an entry after `commit` does not admit another incarnation of a node,
    raise the feature level, create a group or move slots. Each node keeps the first incarnation
    that is found from `commit` on.
    """
    machine = ClusterMapMachine(state)
    committed = state
    first: dict[int, NodeRecord] = {}
    _keep_first(first, state)
    for entry in _entries(log, applied + 1):
        machine.update([Update(entry.index, entry.payload, None)])
        if entry.index <= commit:
            first.clear()
            committed = machine.state
        _keep_first(first, machine.state)
    nodes = dict(machine.state.nodes)
    nodes |= {
        node: record for node, record in first.items()
        if node in nodes and record.incarnation != nodes[node].incarnation
    }  # fmt: skip
    groups = committed.groups or machine.state.groups
    # A deleted user must not return. With the committed version, any later one replaces this.
    settings = replace(committed.settings, document=machine.state.settings.document)
    return machine.state._replace(
        nodes=nodes,
        groups=groups,
        feature_level=committed.feature_level,
        sharding=committed.sharding,
        settings=settings,
    )


def _keep_first(first: dict[int, NodeRecord], state: MapState) -> None:
    for node, record in state.nodes.items():
        if record.incarnation:
            first.setdefault(node, record)


def _entries(log: GroupLog, index: int) -> Iterator[Entry]:
    """Yield the entries for the state machine from `index` on, up to the first damaged record."""
    try:
        while index <= log.last_index():
            for entry in log.entries(index, log.last_index() + 1, PAGE_BYTES):
                if entry.kind is EntryKind.NORMAL:
                    yield entry
                index = entry.index + 1
    except CorruptionError as error:
        # The engine takes the group out of service when it reads this record.
        logger.error(LogEvent("log is damaged", group=SYSTEM_GROUP, error=error))
