"""The leader of the system group turns goals and decisions into migrations."""

from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from rafterd.cluster_map.layout import GroupSettled, LabelNode
from rafterd.cluster_map.records import Command, MapState, ReplaceNode
from rafterd.cluster_map.resharder import DECISION_SECONDS, Resharder
from rafterd.cluster_map.sharding import (
    MigrationProgress,
    Mode,
    MoveSlots,
    SetAutomatic,
    SpreadSlots,
)
from rafterd.cluster_map.sharding_changes import table_of
from rafterd.split_policy.free_space import NoSpaceError
from rafterd.split_policy.moves import Move, even_moves, is_even
from tests.daemon.cluster_map.kit import CREATE, after, founded, migrating


class Bench:
    """A resharder whose migrations succeed at once."""

    def __init__(self, state: MapState, *, is_automatic: bool = False) -> None:
        self.state = state
        self.present = {*state.nodes}
        self.seconds = 0.0
        self.decisions: list[Move] = []
        self.lead = Mock()
        self.advisor = Mock(
            is_relieving=False,
            fit=lambda _table, move, *_: move,
            next_even=lambda table, count, *_: next(even_moves(table, count)),
            plan_even=lambda table, count, *_: [*even_moves(table, count)],
            next_automatic=lambda *_: self.decisions.pop() if self.decisions else None,
        )
        self.resharder = Resharder(
            self.advisor,
            is_automatic=is_automatic,
            present=lambda: self.present,
            lead=self.lead,
            now_seconds=lambda: self.seconds,
        )

    def run(self, *commands: Command) -> MapState:
        self.state = after(self.state, *commands)
        while (command := self.resharder.next_change(self.state)) is not None:
            self.state = after(self.state, command)
            if self.state.sharding.migration is not None:
                number = self.state.sharding.number
                self.resharder.take_report(MigrationProgress(number, 100, 0, True, True))
        return self.state


def test_groups_are_created_once_with_their_leaders_spread_and_are_reused() -> None:
    bench = Bench(founded())
    for count in 6, 1, 3:
        state = bench.run(SpreadSlots(count))
        assert is_even(table_of(state), count)
        assert not state.sharding.is_running
        assert [record.members[0] for record in state.groups.values()] == [2, 3, 1] * 2


def test_nine_groups_on_three_nodes_of_three_shards_prefer_nine_shards() -> None:
    state = founded()
    nodes = {node: replace(record, shards=3) for node, record in state.nodes.items()}
    groups = Bench(state._replace(nodes=nodes)).run(SpreadSlots(9)).groups
    assert len({(record.members[0], group % 3) for group, record in groups.items()}) == 9


def test_an_explicit_move_takes_slots_from_all_their_owners() -> None:
    bench = Bench(founded())
    bench.run(SpreadSlots(2))
    table = table_of(bench.run(MoveSlots(3, [(8000, 9000)])))
    assert (table.epoch, table.ranges_of(3)) == (3, [(3, 8000, 9000)])


def test_new_groups_span_the_zones_and_avoid_nodes_that_are_down() -> None:
    zones = dict(enumerate("aabbcc", 1))
    bench = Bench(after(founded(6), *(LabelNode(*item) for item in zones.items())))
    bench.present.remove(6)
    created = bench.run(SpreadSlots(6)).sharding.created
    assert [sorted(map(zones.__getitem__, nodes)) for nodes in created] == [[*"abc"]] * 5
    assert {node for nodes in created for node in nodes} == bench.present


def test_no_group_is_created_while_a_node_that_it_needs_is_being_replaced() -> None:
    bench = Bench(founded())
    state = bench.run(ReplaceNode(3, 103), SpreadSlots(2))
    assert (len(state.groups), state.sharding.is_running) == (1, True)
    assert "needs 3 nodes" in str(bench.resharder.describe(state)[b"waiting"])


def test_a_lack_of_room_ends_the_goal_and_refuses_the_dry_run() -> None:
    bench = Bench(founded())
    assert bench.resharder.plan(bench.state, 2) == [
        {b"source": 1, b"target": 2, b"slots": 8192, b"data_bytes": 0}
    ]
    bench.advisor.next_even = bench.advisor.plan_even = Mock(side_effect=NoSpaceError("full"))
    assert bench.resharder.plan(bench.state, 2) == "full"
    sharding = bench.run(SpreadSlots(2)).sharding
    assert (sharding.is_running, sharding.error, sharding.created) == (False, "full", [])


@pytest.mark.parametrize("is_lasting", [False, True])
def test_a_lack_of_room_after_a_migration_ends_the_goal_only_if_it_lasts(is_lasting) -> None:
    bench = Bench(founded())

    def next_even(table, count, *_):
        if len(table.groups) > 1 and (is_lasting or bench.seconds < 5):
            raise NoSpaceError("full")
        return next(even_moves(table, count))

    bench.advisor.next_even = next_even
    state = bench.run(SpreadSlots(4))
    assert state.sharding.is_running
    assert bench.resharder.describe(state)[b"waiting"] == b"full"
    bench.seconds = 60 if is_lasting else 5
    state = bench.run()
    assert not state.sharding.is_running
    assert state.sharding.error == ("full" if is_lasting else "")
    assert is_even(table_of(state), 4) != is_lasting


def test_progress_is_shown_without_log_entries_and_a_late_report_undoes_nothing() -> None:
    state = migrating()
    resharder = Bench(state).resharder
    for percent in 10, 40:
        resharder.take_report(MigrationProgress(1, percent))
    assert resharder.next_change(state) is None
    assert resharder.describe(state).items() >= {b"percent": 40, b"slots": 10}.items()
    committed = MigrationProgress(1, is_committed=True)
    for report in committed, MigrationProgress(1, 50):
        resharder.take_report(report)
    assert resharder.next_change(state) == committed


def test_only_a_new_cluster_without_a_number_of_groups_becomes_automatic() -> None:
    assert Bench(founded()).run().sharding.mode is Mode.FOUNDED
    bench = Bench(founded(), is_automatic=True)
    assert bench.run().sharding.mode is Mode.AUTO
    bench.decisions.append(Move(1, 2, (0,)))
    sharding = bench.run(SpreadSlots(1)).sharding
    assert (sharding.mode, sharding.completed) == (Mode.FIXED, 0)


def test_an_automatic_target_is_created_where_the_policy_wants_it() -> None:
    bench = Bench(founded(5))
    bench.decisions.append(Move(1, 3, (0,), nodes=(5, 1, 2)))
    state = bench.run(SetAutomatic())
    assert (table_of(state).groups, state.groups[3].members) == ([1, 3], [5, 1, 2])
    bench.lead.assert_called_once_with(5, 3)


@pytest.mark.parametrize(("seconds", "completed"), [(1, 1), (DECISION_SECONDS + 1, 0)])
def test_a_reused_target_moves_before_it_gets_slots(seconds: float, completed: int) -> None:
    bench = Bench(founded(5))
    bench.decisions.append(Move(1, 2, (0,), nodes=(5, 1, 2)))
    state = bench.run(CREATE, SetAutomatic())
    assert not state.sharding.completed
    bench.seconds = seconds
    settled = GroupSettled(2, state.layout.placements[2].version)
    assert bench.run(settled).sharding.completed == completed
