"""The changes of the cluster map that give up all nodes but this one."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

import msgspec

from rafter_core.entries import EntryKind
from rafter_core.features import (
    FEATURE_LEVEL,
    FEATURE_LEVEL_MIN,
    LAYOUT_LEVEL,
    MIGRATIONS_LEVEL,
    SETTINGS_LEVEL,
    UNKNOWN_ARCHIVES_LEVEL,
)
from rafter_core.state_machine import Update
from rafter_kv.slot_table import SlotTable
from rafter_kv.tools.archive.archive_table import RECOVERED, ArchiveRecord
from rafter_storage.file_system import FileSystem
from rafter_storage.identity import draw_incarnation
from rafter_storage.salvage import Salvaged
from rafter_storage.snapshot_reader import SnapshotReader
from rafterd.cluster_map.layout import (
    ForgetNode,
    GroupSettled,
    PlaceGroup,
    ReplicaRemoved,
    SetReplication,
    Stage,
    StageNode,
)
from rafterd.cluster_map.layout_changes import (
    groups_on,
    placement_of,
    replication_of,
    serving_nodes,
)
from rafterd.cluster_map.machine import ClusterMapMachine
from rafterd.cluster_map.records import (
    Command,
    MapState,
    Phase,
    RaiseLevel,
    ReplacementProgress,
    ReplaceNode,
    UpdateNode,
    create_map_command,
    pack_command,
)
from rafterd.cluster_map.settings_changes import ChangeSettings, Settings
from rafterd.cluster_map.sharding import CreateGroups, ForceTable
from rafterd.cluster_map.sharding_changes import possible_members
from rafterd.cluster_settings.document import Document
from rafterd.config.schema import Config
from rafterd.multiraft.placement import SYSTEM_GROUP, replica_on
from rafterd.multiraft.repair.sole_member import Proposal, entries_to_apply
from rafterd.multiraft.snapshot.taker import IMAGE_NAME


class CannotRecover(Exception):
    """The groups cannot be recovered from this node alone; the message says why."""


def map_at_end(group: Salvaged, files: FileSystem) -> MapState:
    """Return the cluster's map after the last entry of the system group."""
    machine = ClusterMapMachine()
    if group.snapshot is not None:
        with SnapshotReader(files, group.snapshot) as reader:
            machine.recover_from_snapshot(reader.chunks(IMAGE_NAME))
    for entry in entries_to_apply(group):
        if entry.kind is EntryKind.NORMAL:
            machine.update([Update(entry.index, entry.payload, None)])
    return machine.state


def own_replica(state: MapState, group: int, node: int) -> int:
    """Return the Raft ID that `node` should have in a group, or 0."""
    if group == SYSTEM_GROUP:
        return placement_of(state, group).replica_on(node)
    return replica_on(placement_of(state, group).replicas, node)


class ForcedSlots(NamedTuple):
    """A slot table for the map, and how many groups it must have. `incarnation` is this node's."""

    table: SlotTable
    groups: int
    incarnation: int


class AloneMap:
    """The map commands that reduce the cluster to this node, with the others to be replaced.

    `state` is the resulting map, in which this node has a replica of each group. Every other node
    has already left its groups, so the leaders admit the replacements one by one. `spare_level` is
    the feature level of the spare map, so that a held upgrade stays held. Raises CannotRecover.
    """

    def __init__(
        self,
        state: MapState,
        config: Config,
        draw: Callable[[], int] = draw_incarnation,
        slots: ForcedSlots | None = None,
        spare_level: int = 0,
    ) -> None:
        self.proposals: list[Proposal] = []
        self._machine = ClusterMapMachine(state)
        self._node = config.node.id
        if not state.groups:  # the map was lost, and with it the level of what is in other logs
            self._add(create_map_command(config))
            # In the spare map of an earlier version, the level may be outdated.
            self._add(RaiseLevel(max(spare_level or FEATURE_LEVEL, FEATURE_LEVEL_MIN)))
        elif spare_level > state.feature_level:
            self._add(RaiseLevel(spare_level))
        lost = {node: self._incarnation(node) or draw() for node in self.state.nodes}
        while running := list(self.state.replacements.values()):
            for item in running:
                self._add(
                    ReplacementProgress(item.node, item.incarnation, item.phase, item.pending)
                )
        for replica in placement_of(self.state, SYSTEM_GROUP).leaving:
            self._add(ReplicaRemoved(SYSTEM_GROUP, replica))
        if slots is not None:
            self._force_slots(slots, lost | {self._node: slots.incarnation})
        for group in self.state.groups:
            placement = placement_of(self.state, group)
            if not (placement.is_settled and own_replica(self.state, group, self._node)):
                self._take_over(group)
        if len(config.founders) == 1 and config.founders[0] in lost.keys() - {self._node}:
            self._forget(config.founders[0])
        for node, incarnation in lost.items():
            if node != self._node and node in self.state.nodes:
                self._give_up(node, incarnation)

    @property
    def state(self) -> MapState:
        """The map after the commands so far."""
        return self._machine.state

    def keep_settings(self, spare: Settings) -> None:
        """Add the users and settings of the spare map, if they are newer than those of the log."""
        if spare.version > self.state.settings.version:
            if self.state.feature_level < SETTINGS_LEVEL:
                self._add(RaiseLevel(SETTINGS_LEVEL))
            self._add(ChangeSettings(self.state.settings.version, 0, spare.document))

    def disown_archives(self) -> None:
        """Keep archivers out of the cluster's folders until an operator takes them over.

        The recovered node may be a clone, while the cluster still runs elsewhere.
        """
        settings = self.state.settings
        document = Document.unpack(settings.document, [])
        document.lineage = msgspec.UNSET  # it begins its own
        archives = {**(document.archives or {})}
        # The first document decides whose users count, so only a running node may begin one.
        if settings.document and self.state.feature_level >= UNKNOWN_ARCHIVES_LEVEL:
            archives[RECOVERED] = ArchiveRecord(0)  # the copy may be older than an archive
        if archives:
            document.archives = {
                name: msgspec.structs.replace(record, holder="", unfinished=RECOVERED, positions={})
                for name, record in archives.items()
            }
            self._add(ChangeSettings(settings.version, 0, document.pack()))

    def _add(self, command: Command) -> None:
        payload = pack_command(command)
        (refusal,) = self._machine.update([Update(0, payload, None)])
        if refusal is not None:
            raise CannotRecover(f"the cluster map does not allow it: {refusal}")
        self.proposals.append((EntryKind.NORMAL, payload))

    def _incarnation(self, node: int) -> int:
        """Return the incarnation that may come back with its data, 0 if none is known."""
        running = self.state.replacements.get(node)
        return self.state.nodes[node].incarnation or (running.incarnation if running else 0)

    def _force_slots(self, slots: ForcedSlots, incarnations: dict[int, int]) -> None:
        """Set the slot table, and create the groups that a lagging or lost map does not know."""
        if self.state.feature_level < MIGRATIONS_LEVEL:
            self._add(RaiseLevel(MIGRATIONS_LEVEL))
        known = len(self.state.groups)
        if slots.groups > known:
            for node in self.state.nodes:
                self._register(node, incarnations[node])
            nodes = sorted(possible_members(self.state), key=lambda node: node != self._node)
            members = nodes[: replication_of(self.state)]
            self._add(CreateGroups(known + 1, [members] * (slots.groups - known)))
        self._add(ForceTable(slots.table.pack()))

    def _take_over(self, group: int) -> None:
        """Place a group on this node alone."""
        if self.state.feature_level < LAYOUT_LEVEL:
            self._add(RaiseLevel(FEATURE_LEVEL))
        self._add(PlaceGroup(group, [self._node]))
        self._add(GroupSettled(group, placement_of(self.state, group).version))

    def _forget(self, node: int) -> None:
        """Remove the sole initial member, whose configuration names no other nodes.

        If it came back empty, it would bootstrap a new cluster.
        """
        for group in groups_on(self.state, node):
            self._take_over(group)
        replication = replication_of(self.state)
        self._add(SetReplication(1))  # otherwise too few nodes would be left
        self._add(StageNode(node, Stage.REMOVING))
        self._add(ForgetNode(node))
        self._add(SetReplication(min(replication, len(serving_nodes(self.state)))))

    def _register(self, node: int, incarnation: int) -> None:
        record = self.state.nodes[node]
        if not record.incarnation:
            self._add(UpdateNode(msgspec.structs.replace(record, incarnation=incarnation)))

    def _give_up(self, node: int, incarnation: int) -> None:
        # Groups readmit a node only after its incarnation was given up, so it needs one.
        self._register(node, incarnation)
        self._add(ReplaceNode(node, incarnation))
        left = self.state.replacements[node].pending
        self._add(ReplacementProgress(node, incarnation, Phase.LEAVING, left))
