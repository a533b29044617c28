"""The automatic policy in a closed loop with simulated machines."""

import math
from functools import partial
from itertools import groupby
from random import Random

import pytest

from rafterd.split_policy.cuts import slots_of
from rafterd.split_policy.policy import CROSS, LOAD, LOW, SIZE, UNDO
from tests.daemon.split_policy.model import (
    CLIENT_COST,
    FOLLOWER_COST,
    HOT,
    Model,
    Workload,
    bullmq,
    celery,
    fixed_keys,
    hot_key,
    mix,
)

GIB = 1 << 30
OVERLOAD = 1000


@pytest.mark.slow
@pytest.mark.parametrize(
    ("nodes", "cores", "minutes"), [(1, 4, 5), (1, 16, 15), (3, 4, 15), (3, 16, 25), (9, 4, 20)]
)
def test_independent_keys_spread_over_all_shards(nodes: int, cores: int, minutes: int) -> None:
    model = Model(nodes, cores)
    assert {move.reason for move in model.run(minutes, OVERLOAD)} == {LOAD}
    assert model.leaders() == {*model.places}
    assert len(model.table.groups) == nodes * cores
    assert len(model.table.ranges) <= 3 * nodes * cores
    assert model.served > 0.8 * nodes * cores / (1 + CLIENT_COST + FOLLOWER_COST * (nodes > 1))
    # Among dozens of shards, noise may still push a borderline pair over the threshold.
    assert len(model.run(5, OVERLOAD)) <= nodes * cores // 32


@pytest.mark.slow
@pytest.mark.parametrize(("client_cost", "groups"), [(12, {1}), (2, {3, 4}), (1, {4, 5, 6})])
def test_plain_clients_get_only_the_groups_that_their_connections_can_feed(
    client_cost: float, groups: set[int]
) -> None:
    model = Model(1, 8)
    model.plain_nodes, model.client_cost = {1}, client_cost
    assert {move.reason for move in model.run(10, OVERLOAD)} <= {LOAD}
    assert len(model.table.groups) in groups
    assert model.served > 0.7 * 8 / (1 + client_cost)
    assert model.run(10, OVERLOAD) == []


def test_socket_work_splits_nothing_although_other_nodes_are_idle() -> None:
    model = Model(3, 2)
    model.plain_nodes, model.client_cost = {1}, 4
    assert model.run(3, OVERLOAD) == []


def test_a_busy_group_stays_whole_while_its_connections_are_the_limit() -> None:
    model = Model(3, 4)
    model.plain_nodes, model.client_cost = {1}, 3
    assert model.run(3, OVERLOAD) == []
    assert model.obstacles == {"the shards that serve its connections are saturated"}


@pytest.mark.slow
def test_a_moderate_load_gets_only_the_groups_that_it_needs() -> None:
    model = Model(9, 16)
    model.run(5, 2.5)
    assert model.served == 2.5
    assert len({node for node, _ in model.leaders()}) == len(model.table.groups) == 4


@pytest.mark.slow
@pytest.mark.parametrize("workload", [bullmq, celery, mix(0.2, bullmq), hot_key])
def test_a_load_that_cannot_be_divided_stays_in_one_group(workload: Workload) -> None:
    model = Model(3, 4)
    model.data_bytes = GIB if workload is hot_key else 10 * GIB
    assert model.run(4, OVERLOAD, workload) == []
    assert any("used together" in obstacle for obstacle in model.obstacles)


@pytest.mark.slow
@pytest.mark.parametrize(("share", "workload"), [(0.2, fixed_keys), (0.5, hot_key)])
def test_other_slots_move_away_from_hot_keys(share: float, workload: Workload) -> None:
    model = Model(3, 4)
    moves = model.run(10, OVERLOAD, mix(share, workload))
    assert model.served > 1.6
    assert all({*workload(model.random)}.isdisjoint(move.slots) for move in moves)


@pytest.mark.slow
def test_queues_with_hash_tags_spread_over_groups() -> None:
    model = Model(1, 8)
    model.run(10, OVERLOAD, lambda random: (HOT + random.randrange(4),))
    assert len({*model.table.group_by_slot[HOT : HOT + 4]}) == len(model.table.groups) == 4


@pytest.mark.slow
def test_a_few_cross_group_commands_do_not_prevent_splits() -> None:
    model = Model(1, 8)
    assert {move.reason for move in model.run(10, OVERLOAD, mix(0.005, bullmq))} == {LOAD}
    assert len(model.table.groups) >= 6


@pytest.mark.slow
def test_groups_merge_when_a_job_queue_takes_over() -> None:
    model = Model(3, 4)
    model.run(10, OVERLOAD)
    assert {move.reason for move in model.run(5, OVERLOAD, bullmq)} == {CROSS}
    assert len(model.table.groups) == 1


@pytest.mark.slow
def test_groups_stay_apart_while_that_gains_more_than_cross_group_commands_cost() -> None:
    model = Model(1, 16)
    model.run(10, OVERLOAD)
    pairs = mix(0.2, lambda random: (random.getrandbits(14), random.getrandbits(14)))
    assert model.run(5, OVERLOAD, pairs) == []
    assert model.served > 1


@pytest.mark.slow
def test_only_machines_with_free_cpu_get_leaders() -> None:
    model = Model(3, 4)
    model.cores = {1: 1.3, 2: 0.6, 3: 0.6}
    assert model.run(5, OVERLOAD) == []
    assert model.obstacles == {"no other shard has free CPU"}
    model.cores[3] = 4
    assert model.run(1, OVERLOAD)[0].nodes[0] == 3


def test_short_peaks_move_nothing() -> None:
    model = Model(1, 4)
    for _ in range(10):
        assert model.run(0.3, OVERLOAD) + model.run(0.5, 0.3) == []


@pytest.mark.slow
def test_a_load_near_the_threshold_splits_once() -> None:
    model = Model(1, 4, merge_seconds=120)
    for _ in range(6):
        model.run(2, 0.8)
        model.run(5, 0.6)
    assert len(model.moves) == 1


@pytest.mark.slow
def test_a_daily_wave_keeps_its_groups_from_the_second_day_until_it_ends() -> None:
    model = Model(3, 4, split_seconds=1200)
    for hour in range(72):
        demand = max(0.05, 4 * math.sin(hour * math.pi / 12))
        model.run(60, demand)
        assert model.served == demand
    assert [reason for reason, _ in groupby(move.reason for move in model.moves)] == [
        LOAD,
        LOW,
        LOAD,
    ]
    model.run(3 * 24 * 60, 0)
    assert len(model.table.ranges) == 1


@pytest.mark.parametrize(("demand", "merge_seconds"), [(OVERLOAD, 1800), (0, 60)])
@pytest.mark.slow
def test_alternating_loads_back_off_across_leader_changes(demand: int, merge_seconds: int) -> None:
    model = Model(1, 2, merge_seconds=merge_seconds)
    for _ in range(20):
        model.run(1, OVERLOAD)
        model.change_leader()
        model.run(3, demand, lambda random: tuple(random.sample(range(16384), 4)))
        model.change_leader()
    assert 3 <= len(model.moves) <= 8


@pytest.mark.slow
def test_a_moving_hot_spot_is_chased_ever_more_rarely() -> None:
    model = Model(1, 2)
    for minute in range(40):
        slots = slots_of(model.table, model.table.groups[-(minute % 2)])
        model.run(1, OVERLOAD, partial(one_of, slots))
    assert 4 <= len(model.moves) <= 13


def one_of(slots: list[int], random: Random) -> tuple[int, ...]:
    return (random.choice(slots),)


@pytest.mark.slow
def test_aborted_migrations_are_retried_ever_more_rarely() -> None:
    model = Model(1, 4)
    model.aborts = True
    assert len(model.run(30, OVERLOAD)) == 5


@pytest.mark.slow
def test_large_groups_split_and_merge_only_once_they_have_shrunk() -> None:
    model = Model(3, 4, merge_seconds=60)
    model.data_bytes = 10 * GIB
    assert [move.reason for move in model.run(0.5, 0.1) + model.run(10, 0)] == [SIZE] * 3
    model.data_bytes = GIB
    assert [move.reason for move in model.run(10, 0)] == [LOW] * 3


@pytest.mark.slow
@pytest.mark.parametrize(("nodes", "moves"), [(3, 0), (9, 1)])
def test_a_group_that_fills_its_nodes_splits_if_others_have_room(nodes: int, moves: int) -> None:
    model = Model(nodes, 4, merge_seconds=60)
    model.data_bytes, model.maxmemory = GIB * 9 // 10, GIB
    assert len(model.run(10, 0.05)) == moves
    assert all({1, 2, 3}.isdisjoint(move.nodes) for move in model.moves)


def test_full_nodes_get_no_migration() -> None:
    model = Model(3, 4)
    model.data_bytes = model.maxmemory = GIB
    assert model.run(2, OVERLOAD) == []
    assert "free memory" in model.obstacles.pop()


@pytest.mark.slow
def test_a_split_that_slows_clients_is_undone_and_retried_ever_more_rarely() -> None:
    model = Model(1, 2)
    model.split_slowdown = 2.5
    assert [move.reason for move in model.run(3, OVERLOAD)] == [LOAD, UNDO]
    assert model.table.groups == [1]
    assert model.history.moved.startswith("Undid the split of group 1: SET went from")
    model.change_leader()
    assert model.run(3, OVERLOAD) == []
    assert "was undone" in model.history.declined
    for expected in ([LOAD, UNDO], []):
        model.seconds += 3600
        assert [move.reason for move in model.run(3, OVERLOAD)] == expected


def test_a_split_is_kept_when_only_the_demand_falls() -> None:
    model = Model(1, 2)
    assert [move.reason for move in model.run(0.5, OVERLOAD) + model.run(3, 0.3)] == [LOAD]


def test_pipelines_keep_a_group_whole_until_the_bulk_load_ends() -> None:
    model = Model(3, 2)
    model.data_bytes, model.is_pipelined = 5 * GIB, True
    assert model.run(2, OVERLOAD, lambda random: tuple(random.sample(range(16384), 16))) == []
    assert "pipelines" in model.history.declined
    (move,) = model.run(2, 0)
    assert (move.reason, move.nodes[0]) == (SIZE, 1)


@pytest.mark.slow
def test_an_idle_queue_is_remembered_for_days_across_leader_changes() -> None:
    model = Model(3, 2)
    model.run(1, 0.1, bullmq)
    model.change_leader()
    for is_remembered in (True, True, False):
        assert (model.run(2, OVERLOAD) == []) == is_remembered
        model.seconds += 2 * 24 * 3600


@pytest.mark.slow
def test_a_nearly_full_cache_splits_in_steps_into_two_equal_groups() -> None:
    model = Model(3, 4)
    model.data_bytes, model.maxmemory = 7 * GIB, 7 * GIB + GIB // 3
    assert len(model.run(10, 0.1)) > 16
    assert [*model.sizes().values()] == pytest.approx([3.5 * GIB] * 2, rel=0.01)


@pytest.mark.slow
@pytest.mark.parametrize("is_pipelined", [False, True])
def test_lack_of_memory_splits_even_a_queue_and_is_not_undone(is_pipelined: bool) -> None:
    model = Model(6, 2, merge_seconds=60)
    model.is_pipelined, model.split_slowdown, model.maxmemory = is_pipelined, 3, 10 << 20
    assert model.run(1, 0.1, bullmq) == []
    model.data_bytes = 8 << 20
    (move,) = model.run(5, 0.1, bullmq) + model.run(5, 0)
    assert sorted(move.nodes) == [4, 5, 6]
    assert is_pipelined or 15_000 not in move.slots, "the fixed keys of the queue stay together"
    assert "lack of memory" in model.history.moved
