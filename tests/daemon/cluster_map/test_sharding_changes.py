"""Groups are created and slots move, as the map records it."""

import itertools

import pytest

from rafter_kv.slot_table import initial_table
from rafterd.cluster_map.layout import LabelNode, Stage, StageNode
from rafterd.cluster_map.machine import apply_command
from rafterd.cluster_map.planner import Planner
from rafterd.cluster_map.records import (
    Command,
    ReplaceNode,
)
from rafterd.cluster_map.sharding import (
    CancelResharding,
    CreateGroups,
    ForceTable,
    MigrationProgress,
    MoveSlots,
    SetAutomatic,
    SpreadSlots,
    StartMigration,
)
from rafterd.cluster_map.sharding_changes import IN_PROGRESS, NOT_UPGRADED, table_of, unused_groups
from tests.daemon.cluster_map.kit import CREATE, SPLIT, SPREAD, START, after, founded, migrating

ABORT = MigrationProgress(1, is_over=True, error="no memory")


@pytest.mark.parametrize("command", [SPREAD, CREATE, SetAutomatic()])
def test_nothing_changes_below_level_2(command: Command) -> None:
    assert apply_command(founded(level=1), command) == NOT_UPGRADED


@pytest.mark.parametrize(
    ("before", "command", "reason"),
    [
        ([CREATE], CreateGroups(2, [[1, 2, 4]]), "next group is 3"),
        ([ReplaceNode(3, 103)], CREATE, "not serving"),
        ([StageNode(3, Stage.DRAINING)], CREATE, "not serving"),
        ([], CreateGroups(2, [[1, 1, 2]]), "each once"),
        ([], CreateGroups(2, [[1]] * 1024), "at most 1024"),
        ([], SpreadSlots(1025), "1 to 1024"),
        ([], MoveSlots(3, [(0, 0)]), "1 to 2"),
        ([], START, "existing group"),
        ([], ForceTable(SPLIT.pack()), "does not exist"),
        ([CREATE], StartMigration(2, 1, SPLIT.pack()), "does not move"),
        ([CREATE], StartMigration(1, 2, b"1 2:5"), "invalid"),
        ([CREATE, START], START, IN_PROGRESS),
        ([CREATE, START, ABORT], START, "next migration is 2"),
        ([SPREAD, SPREAD], SpreadSlots(3), IN_PROGRESS),
        ([SPREAD], SetAutomatic(), IN_PROGRESS),
    ],
)
def test_a_command_that_does_not_fit_is_refused(
    before: list[Command], command: Command, reason: str
) -> None:
    assert reason in apply_command(after(founded(4), *before), command)


def test_a_replacement_covers_created_groups() -> None:
    state = after(founded(), CREATE, ReplaceNode(3, 103))
    assert state.replacements[3].pending == [0, 1, 2]


def test_the_table_changes_at_the_commit_and_the_record_stays_until_the_end() -> None:
    state = migrating()
    assert after(state, MigrationProgress(1, 99), MigrationProgress(2, is_over=True)) == state
    assert table_of(state) == initial_table(1)
    state = after(state, MigrationProgress(1, is_committed=True))
    assert table_of(state) == SPLIT
    assert state.sharding.migration is not None
    end = MigrationProgress(1, 100, 77, is_committed=True, is_over=True)
    sharding = after(state, end, end).sharding
    assert (sharding.migration, sharding.goal) == (None, SPREAD)
    assert (sharding.completed, sharding.moved_bytes, sharding.number) == (1, 77, 2)


def test_an_abort_ends_the_goal_that_it_belongs_to_and_no_other() -> None:
    sharding = after(migrating(), ABORT).sharding
    assert (sharding.is_running, sharding.error, sharding.table) == (False, "no memory", b"")
    for state in migrating(SetAutomatic()), after(migrating(), CancelResharding()):
        sharding = after(state, SpreadSlots(3), ABORT).sharding
        assert (sharding.goal, sharding.error, sharding.aborted) == (SpreadSlots(3), "", 1)


def test_a_cancelled_migration_may_still_commit() -> None:
    state = after(migrating(), CancelResharding())
    assert state.sharding.migration is not None
    assert state.sharding.migration.unpack().is_cancelled
    state = after(state, MigrationProgress(1, is_committed=True, is_over=True))
    assert (table_of(state), state.sharding.is_running) == (SPLIT, False)


@pytest.mark.parametrize(("epoch", "number"), [(0, 2), (7, 8)])
def test_no_number_is_used_again_after_a_forced_table(epoch: int, number: int) -> None:
    table = SPLIT.with_moved(epoch, range(10), 1)
    state = after(migrating(), ForceTable(table.pack()))
    assert (table_of(state), state.sharding.number) == (table, number)
    assert not state.sharding.is_running


def test_a_group_that_is_about_to_get_slots_is_in_use() -> None:
    state = after(founded(), CREATE)
    assert unused_groups(state) == {2}
    assert unused_groups(after(state, SPREAD)) == unused_groups(after(state, START)) == set()


def test_empty_groups_are_balanced_separately_from_groups_with_slots() -> None:
    members = [[2, 3, 1], [1, 2, 3], [1, 2, 3], [3, 1, 2], [3, 1, 2]]
    state = after(founded(), LabelNode(1, "a"), CreateGroups(2, members), ForceTable(SPLIT.pack()))
    planner = Planner(0, itertools.count().__next__)  # it waits for the zones of the others
    move = next(filter(None, (planner.next_change(state, {1, 2, 3}) for _ in range(100))))
    assert move.group in (1, 2)
    assert move.nodes[0] != 2
