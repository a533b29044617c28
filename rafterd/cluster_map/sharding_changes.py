"""The commands that create groups and move slots, as the map applies them."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from rafter_core.features import MIGRATIONS_LEVEL
from rafter_kv.slot_table import SlotTable, unpack_table
from rafterd.cluster_map.layout_changes import serving_nodes
from rafterd.cluster_map.records import GroupRecord, MapState
from rafterd.cluster_map.sharding import (
    CancelResharding,
    CreateGroups,
    EndGoal,
    ForceTable,
    Goal,
    MigrationProgress,
    MigrationRecord,
    Mode,
    OperatorCommand,
    SetAutomatic,
    Sharding,
    ShardingCommand,
    SpreadSlots,
    StartMigration,
)
from rafterd.multiraft.placement import GROWN_GROUPS_MAX

NOT_UPGRADED: Final = (
    f"resharding needs feature level {MIGRATIONS_LEVEL}: upgrade and start all nodes first"
)
IN_PROGRESS: Final = "another resharding is in progress: wait for it, or cancel it"
CANCELLED: Final = "cancelled"


def change_sharding(state: MapState, command: ShardingCommand) -> MapState | str:
    """Return the map after a command, or the reason why the map refuses the command."""
    if state.feature_level < MIGRATIONS_LEVEL:
        return NOT_UPGRADED
    sharding = _changed(state, command)
    if isinstance(sharding, str):
        return sharding
    if sharding == state.sharding:
        return state
    if isinstance(command, CreateGroups):
        numbered = enumerate(command.members, command.first)
        records = {group: GroupRecord(group, 1, 0, members) for group, members in numbered}
        state = state._replace(groups={**state.groups, **records})
    return state._replace(sharding=replace(sharding, version=state.version + 1))


def table_of(state: MapState) -> SlotTable:
    """Return the slot table of a bootstrapped map."""
    return state.sharding.slot_table(len(state.groups) - len(state.sharding.created))


def unused_groups(state: MapState) -> set[int]:
    """Return the groups that own no slots, and are not about to get any."""
    sharding = state.sharding
    if not sharding.version:
        return set()
    unused = state.groups.keys() - table_of(state).groups
    if isinstance(sharding.goal, SpreadSlots):
        unused -= {*range(sharding.goal.groups + 1)}
    if sharding.migration is not None:
        unused.discard(sharding.migration.target)
    return unused


def possible_members(state: MapState) -> list[int]:
    """Return the nodes on which a group may be created.

    A node that is being replaced is not among them: its replacement does not cover the new group,
    so both of its incarnations could vote there.
    """
    return [
        node
        for node in serving_nodes(state)
        if state.nodes[node].incarnation and node not in state.replacements
    ]


def goal_refusal(state: MapState, goal: Goal) -> str:
    """Return why a goal is out of range; empty if it is not."""
    limit = max(len(state.groups), GROWN_GROUPS_MAX)
    if isinstance(goal, SpreadSlots):
        return "" if 1 <= goal.groups <= limit else f"the number of groups must be 1 to {limit}"
    limit = min(limit, len(state.groups) + 1)
    return "" if 1 <= goal.target <= limit else f"the target must be a group from 1 to {limit}"


def _changed(state: MapState, command: ShardingCommand) -> Sharding | str:
    sharding = state.sharding
    if isinstance(command, CreateGroups):
        return _create_groups(state, command)
    if isinstance(command, StartMigration):
        return _start_migration(state, command)
    if isinstance(command, MigrationProgress):
        return _record_progress(sharding, command)
    if isinstance(command, ForceTable):
        return _force_table(state, command.table)
    if isinstance(command, EndGoal):
        return replace(sharding, goal=None, error=command.error)
    return _obey(state, command)


def _obey(state: MapState, command: OperatorCommand) -> Sharding | str:
    sharding = state.sharding
    if isinstance(command, CancelResharding):
        return _cancel(sharding)
    if sharding.goal not in (None, command):
        return IN_PROGRESS
    if isinstance(command, SetAutomatic):
        return replace(sharding, mode=Mode.AUTO, error="")
    return goal_refusal(state, command) or replace(
        sharding, mode=Mode.FIXED, goal=command, error=""
    )


def _cancel(sharding: Sharding) -> Sharding:
    if not sharding.is_running:
        return sharding
    migration = sharding.migration
    if migration is not None:
        migration = replace(migration, is_cancelled=True, is_for_goal=False)
    return replace(sharding, goal=None, migration=migration, error=CANCELLED)


def _create_groups(state: MapState, command: CreateGroups) -> Sharding | str:
    if command.first != len(state.groups) + 1:
        return f"the next group is {len(state.groups) + 1}, not {command.first}"
    if len(state.groups) + len(command.members) > GROWN_GROUPS_MAX:
        return f"a cluster can grow to at most {GROWN_GROUPS_MAX} groups"
    possible = {*possible_members(state)}
    for members in command.members:
        if len(possible.intersection(members)) < len(members):
            return f"these are not serving nodes of the cluster, each once: {members}"
    return replace(state.sharding, created=[*state.sharding.created, *command.members])


def _start_migration(state: MapState, command: StartMigration) -> Sharding | str:
    sharding, source, target = state.sharding, command.source, command.target
    if sharding.migration is not None:
        return IN_PROGRESS
    try:
        before, after = table_of(state), unpack_table(command.after)
    except ValueError as error:
        return f"the slot table is invalid: {error}"
    if after.epoch != sharding.number:
        return f"the next migration is {sharding.number}, not {after.epoch}"
    owners = {*zip(before.group_by_slot, after.group_by_slot, strict=True)}
    moves = [(old, new) for old, new in owners if old != new]
    if moves != [(source, target)] or target not in state.groups:
        return f"the table does not move slots from group {source} to an existing group {target}"
    record = MigrationRecord(
        source, target, before.pack(), command.after, is_for_goal=sharding.goal is not None
    )
    return replace(sharding, migration=record, error="")


def _force_table(state: MapState, packed: bytes) -> Sharding | str:
    try:
        table = unpack_table(packed)
    except ValueError as error:
        return f"the slot table is invalid: {error}"
    if table.epoch < table_of(state).epoch or table.groups[-1] not in state.groups:
        return "the slot table is outdated, or names a group that does not exist"
    sharding = state.sharding
    number = max(sharding.number + (sharding.migration is not None), table.epoch + 1)
    return replace(sharding, table=packed, goal=None, migration=None, number=number)


def _record_progress(sharding: Sharding, report: MigrationProgress) -> Sharding:
    migration = sharding.migration
    if migration is None or report.number != sharding.number:
        return sharding
    if report.is_committed:
        sharding = replace(sharding, table=migration.after)
    if not report.is_over:
        return sharding
    sharding = replace(sharding, migration=None, number=sharding.number + 1)
    if sharding.table == migration.after:
        moved_bytes = sharding.moved_bytes + report.copied_bytes
        return replace(sharding, completed=sharding.completed + 1, moved_bytes=moved_bytes)
    sharding = replace(sharding, aborted=sharding.aborted + 1)
    if migration.is_cancelled or (sharding.goal is not None and not migration.is_for_goal):
        return sharding
    return replace(sharding, goal=None, error=report.error or "the migration was aborted")
