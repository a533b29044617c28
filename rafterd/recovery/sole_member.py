"""The log entries that make this node the only member of a group, and give up all other nodes.

Raft changes a membership by a majority, which is gone. So these entries are written to the log of a
stopped node as committed, behind all that it has. A start applies them like any others, and so does
every node that gets the log later.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

import msgspec

from rafter_core.changer import change_membership, leave_joint
from rafter_core.conf_change import Change, ChangeKind, ConfChange, decode, encode
from rafter_core.entries import Entry, EntryKind, HardState
from rafter_core.membership import Membership
from rafter_core.state_machine import Update
from rafter_kv.front_end.cluster_settings import SETTINGS_LEVEL
from rafter_kv.slot_table import MIGRATIONS_LEVEL, SlotTable
from rafter_kv.version import FEATURE_LEVEL
from rafter_storage.file_system import FileSystem
from rafter_storage.identity import draw_incarnation
from rafter_storage.layout_writer import GroupCopy
from rafter_storage.salvage import PAGE_BYTES, Salvaged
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
    LAYOUT_LEVEL,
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
from rafterd.cluster_map.settings import ChangeSettings, Settings
from rafterd.cluster_map.sharding import CreateGroups, ForceTable
from rafterd.cluster_map.sharding_changes import possible_members
from rafterd.config.schema import Config
from rafterd.library.placement import SYSTEM_GROUP, replica_on
from rafterd.library.snapshot.taker import IMAGE_NAME

TERMS_AHEAD = 1000
"""How far the term rises: above those that the lost nodes may have reached without this one."""

Proposal = tuple[EntryKind, bytes]


class CannotRecover(Exception):
    """The groups cannot go on with this node alone; the text says why."""


def membership_at_end(group: Salvaged, founding: Membership) -> Membership:
    """Return the configuration after the last entry of a group, whether that is committed or not.

    `founding` is the one that the group began with.
    """
    if group.snapshot is not None:
        membership = group.snapshot.membership
    else:
        membership = group.metadata.membership_at(0) or founding
    for entry in entries_to_apply(group):
        if entry.kind in (EntryKind.CONFIG_CHANGE, EntryKind.CONFIG_CHANGE_V2):
            change = decode(entry.kind, entry.payload)
            membership = change_membership(membership, change).membership
    return membership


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


def without_others(
    membership: Membership, own_id: int, guessed: Sequence[int] = ()
) -> list[Proposal]:
    """Return the changes, each a simple one, after which `own_id` is the only member.

    That also holds for a replica that replays the log with `guessed` as the initial members.
    """
    changes: list[ConfChange] = []
    if membership.is_joint:
        changes.append(ConfChange())
        membership = leave_joint(membership).membership
    if guessed or own_id not in membership.voters:
        changes.append(ConfChange((Change(ChangeKind.ADD_VOTER, own_id),)))
    others = sorted({*membership.nodes, *guessed} - {own_id})
    changes += [ConfChange((Change(ChangeKind.REMOVE_NODE, other),)) for other in others]
    return [(change.entry_kind, encode(change)) for change in changes]


def own_replica(state: MapState, group: int, node: int) -> int:
    """Return the id in raft of the replica that `node` is to have of a group, 0 for none."""
    if group == SYSTEM_GROUP:
        return placement_of(state, group).replica_on(node)
    return replica_on(placement_of(state, group).replicas, node)


class ForcedSlots(NamedTuple):
    """A slot table for the map, and how many groups it must have. `incarnation` is this node's."""

    table: SlotTable
    groups: int
    incarnation: int


class AloneMap:
    """The commands after which the map has a cluster of this node, and all others to come.

    `state` is the map after them: this node has a replica of each group. Every other node has a
    replacement, whose old node has left all groups, so that the leaders let in one after the other.
    Raises CannotRecover.
    """

    def __init__(
        self,
        state: MapState,
        config: Config,
        draw: Callable[[], int] = draw_incarnation,
        slots: ForcedSlots | None = None,
    ) -> None:
        self.proposals: list[Proposal] = []
        self._machine = ClusterMapMachine(state)
        self._node = config.node.id
        if not state.groups:  # the map was lost, and with it the level of what is in other logs
            self._add(create_map_command(config))
            self._add(RaiseLevel(FEATURE_LEVEL))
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
        """Take a node out of the cluster: the only founder, whose configuration names no others.

        If it came back empty, it would found a cluster again.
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
        # Only an incarnation can be given up, and groups take back only who was.
        self._register(node, incarnation)
        self._add(ReplaceNode(node, incarnation))
        left = self.state.replacements[node].pending
        self._add(ReplacementProgress(node, incarnation, Phase.LEAVING, left))


def rewritten(group: Salvaged, own_id: int, proposals: Sequence[Proposal]) -> GroupCopy:
    """Return a group with entries for `proposals` behind its last one, and all of it committed."""
    term = max(group.hard_state.term, group.last_term) + TERMS_AHEAD
    begin = group.log.last_index() + 1
    added = [
        Entry(term, index, kind, payload) for index, (kind, payload) in enumerate(proposals, begin)
    ]
    last_index = group.log.last_index() + len(added)
    return group.with_entries(HardState(term, own_id, last_index), added)


def entries_to_apply(group: Salvaged) -> Iterator[Entry]:
    """Yield the entries that a start applies, committed or not."""
    index = group.snapshot.index + 1 if group.snapshot else 1
    end = group.log.last_index() + 1
    while index < end:
        for entry in group.log.entries(index, end, PAGE_BYTES):
            yield entry
            index = entry.index + 1
