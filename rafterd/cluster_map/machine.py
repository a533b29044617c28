"""The state machine of the system group: it applies commands to the cluster's map.

The machine refuses a command that does not fit the map; the map then stays as it is. Applying a
command twice has the effect of applying it once. A command that cannot be decoded comes from a
later version and stops the replica: if it skipped the command, the replicas would diverge.
"""

from collections.abc import Generator, Iterable

import msgspec
from xxhash import xxh3_64_intdigest

from rafter_core.features import SETTINGS_LEVEL
from rafter_core.state_machine import Update
from rafterd.cluster_map.layout import LayoutCommand
from rafterd.cluster_map.layout_changes import change_layout, groups_on, placement_of, with_record
from rafterd.cluster_map.records import (
    Command,
    CreateMap,
    MapState,
    NodeRecord,
    Phase,
    RaiseLevel,
    Replacement,
    ReplacementProgress,
    ReplaceNode,
    UpdateNode,
    pack_image,
    unpack_command,
    unpack_image,
)
from rafterd.cluster_map.settings_changes import ChangeSettings, PatchSettings
from rafterd.cluster_map.sharding_changes import change_sharding
from rafterd.multiraft.placement import SYSTEM_GROUP, node_of


class ClusterMapMachine:
    """Implements `rafter_core.state_machine.StateMachine`.

    The result of an entry is None, or the reason why the map refused its command.
    """

    def __init__(self, state: MapState | None = None) -> None:
        """Start with `state`. The default is an empty map, which waits for `CreateMap`."""
        self.state = state or MapState()

    def open(self) -> int:
        """Return 0, as nothing is applied yet: the map is on disk only in the log and snapshots."""
        return 0

    def update(self, updates: list[Update]) -> list[object]:
        """Apply entries in order. Raises DecodeError for an entry of a later version."""
        return [self._apply(update.payload) for update in updates]

    def lookup(self, query: object) -> NodeRecord | None:
        """Return the record of the node with the id `query`, None if the map does not have it."""
        assert isinstance(query, int), "a query is the id of a node"
        return self.state.nodes.get(query)

    def prepare_snapshot(self) -> MapState:
        """Return the current map. It is immutable, so `save_snapshot` can encode it later."""
        return self.state

    def save_snapshot(self, prepared: object) -> Generator[bytes, None, None]:
        """Yield the encoded map that `prepare_snapshot` has returned."""
        assert isinstance(prepared, MapState), "that was not prepared here"
        yield pack_image(prepared)

    def recover_from_snapshot(self, chunks: Iterable[bytes]) -> None:
        """Restore the map from a snapshot. After a DecodeError it is unchanged."""
        self.state = unpack_image(b"".join(chunks))

    def close(self) -> None:
        """Release the memory of the map."""
        self.state = MapState()

    def hash(self) -> int:
        """Return a checksum of the whole map."""
        return xxh3_64_intdigest(pack_image(self.state))

    def _apply(self, payload: bytes) -> str | None:
        if not payload:
            return None
        outcome = apply_command(self.state, unpack_command(payload))
        if isinstance(outcome, str):
            return outcome
        if outcome != self.state:
            self.state = outcome._replace(version=self.state.version + 1)
        return None


def apply_command(state: MapState, command: Command) -> MapState | str:
    """Return the map after a command, or the reason why the map refuses the command.

    The version stays the same: the machine increments it if the map has changed.
    """
    if isinstance(command, CreateMap):
        return _create_map(state, command)
    if isinstance(command, UpdateNode):
        return _update_node(state, command)
    if isinstance(command, ReplaceNode):
        return _replace_node(state, command)
    if isinstance(command, RaiseLevel):
        return state._replace(feature_level=max(state.feature_level, command.level))
    if isinstance(command, ReplacementProgress):
        return _record_progress(state, command)
    if isinstance(command, ChangeSettings | PatchSettings):
        is_known = state.feature_level >= SETTINGS_LEVEL
        return state._replace(settings=state.settings.after(command)) if is_known else state
    if isinstance(command, LayoutCommand):
        return change_layout(state, command)
    return change_sharding(state, command)


def _create_map(state: MapState, command: CreateMap) -> MapState | str:
    if state.groups:
        return "the map is already bootstrapped"
    nodes = {record.node: record for record in command.nodes}
    groups = {record.group: record for record in command.groups}
    return state._replace(nodes=dict(sorted(nodes.items())), groups=dict(sorted(groups.items())))


def _update_node(state: MapState, command: UpdateNode) -> MapState | str:
    record = command.record
    known = state.nodes.get(record.node)
    if known is None:
        return f"node {record.node} is not in the map"
    if known.incarnation not in (0, record.incarnation):
        return (
            f"node {record.node} has incarnation {known.incarnation:016x} in the map, "
            f"and not {record.incarnation:016x}"
        )
    return state._replace(nodes=with_record(state.nodes, record.node, record))


def _replace_node(state: MapState, command: ReplaceNode) -> MapState | str:
    """Begin a replacement. The node may itself be the new incarnation of an earlier replacement."""
    node, incarnation = command.node, command.incarnation
    known, running = state.nodes.get(node), state.replacements.get(node)
    if known is None:
        return f"node {node} is not in the map"
    if running is not None and incarnation in (running.incarnation, 0):
        return state
    if incarnation == 0:
        return f"node {node} has never been seen: whoever comes first under this id is let in"
    if known.incarnation != incarnation:
        return f"node {node} does not have incarnation {incarnation:016x} any more"
    for group in state.groups:
        if [*map(node_of, placement_of(state, group).replicas)] == [node]:
            return f"group {group} has no replica but that of node {node}: its data would be lost"
    admissions = 0 if running is None else running.admissions
    begun = Replacement(
        node, incarnation, Phase.LEAVING, [SYSTEM_GROUP, *groups_on(state, node)], admissions
    )
    return state._replace(replacements=with_record(state.replacements, node, begun))


def _record_progress(state: MapState, command: ReplacementProgress) -> MapState:
    running = state.replacements.get(command.node)
    reported = command.incarnation, command.phase
    if running is None or (running.incarnation, running.phase) != reported:
        return state
    pending = [group for group in running.pending if group not in command.groups]
    rest = dict(state.replacements)
    rest[command.node] = msgspec.structs.replace(running, pending=pending)
    if not pending and running.phase is Phase.JOINING:
        del rest[command.node]
    return _admit_next_node(state._replace(replacements=rest))


def _admit_next_node(state: MapState) -> MapState:
    """Allow a new incarnation of a node to join, once the old incarnation has left all groups.

    Only one node joins at a time. The next node waits until the first has its old role in all
    groups. The new node has no memory of its votes or entries, and a member that does not know yet
    of the node's removal may ask the new node for a vote. With one such node, every majority of the
    old members still has a member that refuses an outdated candidate. With two, a majority may have
    none.
    """
    running = list(state.replacements.values())
    for item in [item for item in running if item.admissions] or running:
        if item.phase is Phase.LEAVING and not item.pending:
            node = item.node
            joining = msgspec.structs.replace(
                item,
                phase=Phase.JOINING,
                pending=[SYSTEM_GROUP, *groups_on(state, node)],
                admissions=item.admissions + 1,
            )
            without_incarnation = msgspec.structs.replace(state.nodes[node], incarnation=0)
            return state._replace(
                nodes=with_record(state.nodes, node, without_incarnation),
                replacements=with_record(state.replacements, node, joining),
            )
    return state
