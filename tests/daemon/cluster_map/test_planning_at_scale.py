"""All planners together, through losses, drains and growth. `PlannedCluster` checks each move."""

from collections import Counter
from itertools import product
from random import Random

import pytest

from rafter_kv.replica_placement.room import FILL_MAX
from rafter_kv.slots import SLOT_COUNT
from rafterd.cluster_map.layout import PlaceGroup, SetReplication, Stage, StageNode
from rafterd.cluster_map.sharding import CreateGroups, SpreadSlots
from rafterd.multiraft.placement import shard_of_group
from tests.daemon.cluster_map.planned_cluster import GIB, Machine, PlannedCluster
from tests.support.scale import scaled

SIZES = (3, 4, 6, 9, 17, 5, 60, 32, 12)


def random_machine(random: Random, zone: str) -> Machine:
    return Machine(zone, random.choice((1, 1, 2, 3)) * GIB, random.choice((1, 2, 3, 8, 16, 64)))


def capacity_bytes(cluster: PlannedCluster) -> float:
    """Return the most data that fits with three replicas in different zones."""
    limits = Counter[str | int]()
    for node, machine in cluster.machines.items():
        limits[machine.zone or node] += machine.limit_bytes
    ordered = sorted(limits.values(), reverse=True)
    return min(sum(ordered[skipped:]) / (3 - skipped) for skipped in range(3))


def assert_nothing_is_left_to_do(cluster: PlannedCluster) -> None:
    zones, members, fills = cluster.zones, cluster.members(), cluster.fills()
    leads = Counter(nodes[0] for nodes in members.values())
    for group, nodes in members.items():
        kept = [node for node in nodes if node in zones]
        assert len(nodes) == 3
        if len(kept) == 2:
            for node in zones:
                fill = fills[node] + cluster.size(group) / cluster.machines[node].limit_bytes
                assert fill > FILL_MAX or cluster.zone_count([*kept, node]) < 3, (group, node)
        if len(kept) >= 2:
            assert nodes[0] in kept
            assert leads[nodes[0]] <= min(leads[node] for node in kept) + 1


def share_of_shards_at_work(cluster: PlannedCluster, first: int) -> float:
    """Of the shards that could have one of the first replicas of a group, return how many do."""
    shards = {node: cluster.machines[node].shards for node in cluster.zones}
    places = [
        (node, shard_of_group(group, shards[node]))
        for group, nodes in cluster.members().items()
        for node in nodes[:first]
        if node in shards
    ]
    counts = Counter(node for node, _ in places)
    return len({*places}) / sum(min(count, shards[node]) for node, count in counts.items())


def disturb(cluster: PlannedCluster, random: Random) -> None:
    """Add, lose or drain a node, but leave every group a majority."""
    zones = cluster.zones
    node, event = random.choice([*zones]), random.choice(("add", "lose", "drain"))
    is_needed = any(node in each and {*each} - cluster.up for each in cluster.members().values())
    if event == "add" or is_needed or len(zones) == 3:
        cluster.add(random_machine(random, zones[node]))
    elif event == "lose":
        cluster.up.remove(node)
    else:
        cluster.do(StageNode(node, Stage.DRAINING))


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    ("seed", "is_cache"),
    [*product(range(scaled(7, 25)), [False]), *product(range(scaled(4, 12)), [True])],
)
def test_unequal_nodes_are_never_overfilled_and_moves_come_to_an_end(
    seed: int, is_cache: bool
) -> None:
    random, count = Random(seed), SIZES[seed % len(SIZES)]
    names = random.choice(("abc", "abc", "abcde", [""]))
    machines = [random_machine(random, names[node % len(names)]) for node in range(count)]
    cluster = PlannedCluster(machines, seed)
    cluster.do(SetReplication(3))
    if seed % 2:
        cluster.load(random.uniform(0.3, 0.75) * capacity_bytes(cluster), steps=20 + count)
    else:
        cluster.do(SpreadSlots(random.randint(count, 4 * count)))
        cluster.settle()
        cluster.slot_bytes = 1
        cluster.slot_bytes = int(random.uniform(0.5, 0.89) / max(cluster.fills().values()))
    cluster.is_cache = is_cache
    for _ in range(5):
        cluster.moves, cluster.full_steps = 0, []
        disturb(cluster, random)
        for _ in range(random.randrange(30)):
            cluster.step()
        if random.random() < 0.5:
            cluster.elect()
            cluster.add(random_machine(random, random.choice(names)))
        cluster.settle()
        assert_nothing_is_left_to_do(cluster)
        # A full cache migrates 4% of a node at a time, so the data sets the number of such steps.
        assert cluster.moves - len(cluster.full_steps) <= 5 * len(cluster.machines)
        assert sum(cluster.full_steps) <= SLOT_COUNT
        assert share_of_shards_at_work(cluster, 1) >= 0.75


@pytest.mark.slow
@pytest.mark.parametrize(("nodes", "shards"), [(3, 3), (6, 4), (4, scaled(8, 64))])
def test_the_shards_of_equal_nodes_stay_at_work_through_growth(nodes: int, shards: int) -> None:
    cluster = PlannedCluster([Machine("", shards=shards)] * nodes)
    cluster.do(SpreadSlots(nodes * shards))
    cluster.settle()
    assert share_of_shards_at_work(cluster, 1) == share_of_shards_at_work(cluster, 3) == 1
    for _ in range(2):
        cluster.add(Machine("", shards=shards))
        cluster.settle()
        assert_nothing_is_left_to_do(cluster)
        assert min(share_of_shards_at_work(cluster, first) for first in (1, 3)) >= 0.85


@pytest.mark.slow
@pytest.mark.parametrize("zones", ["----", "-----", "abcabc", "-------", "abc" * 4])
def test_a_pipelined_load_can_use_nine_tenths_of_all_nodes(zones: str) -> None:
    cluster = PlannedCluster([Machine(zone.strip("-")) for zone in zones])
    cluster.load(0.9 * capacity_bytes(cluster))
    cluster.settle()
    assert min(cluster.fills().values()) > 0.8
    assert len(cluster.members()) <= 2 * len(zones)


def test_a_lost_node_is_rebuilt_only_as_far_as_its_zone_has_room(
    caplog: pytest.LogCaptureFixture,
) -> None:
    cluster = PlannedCluster([*map(Machine, "abcabc")])
    cluster.do(SpreadSlots(6))
    cluster.settle()
    cluster.load(1.2 * GIB, steps=1)
    cluster.up.remove(6)
    cluster.settle()
    assert cluster.fills() == pytest.approx({1: 0.6, 2: 0.6, 3: 0.8, 4: 0.6, 5: 0.6}, abs=0.01)
    assert sum("fits nowhere" in line for line in caplog.messages) == 1
    cluster.add(Machine("c"))
    cluster.settle()
    assert [*cluster.fills().values()] == pytest.approx([0.6] * 6, abs=0.01)


@pytest.mark.parametrize(("fill", "after"), [(0.48, 0.96), (0.57, 0.76)])
def test_a_drain_uses_the_whole_limit_only_if_it_then_completes(fill: float, after: float) -> None:
    cluster = PlannedCluster([*map(Machine, "abcabc")])
    cluster.do(SpreadSlots(6))
    cluster.settle()
    cluster.load(2 * fill * GIB, steps=1)
    cluster.do(StageNode(6, Stage.DRAINING))
    cluster.settle()
    assert cluster.fills()[3] == pytest.approx(after, abs=0.01)


def test_a_requested_migration_counts_a_replica_that_is_on_its_way() -> None:
    cluster = PlannedCluster([*map(Machine, "abcabc")])
    cluster.do(CreateGroups(2, [[4, 5, 6]]))
    cluster.slot_bytes = int(0.8 * GIB / SLOT_COUNT)
    cluster.do(PlaceGroup(1, [1, 2, 6]), SpreadSlots(2))
    cluster.step()
    assert cluster.state.sharding.migration or cluster.state.sharding.completed
    assert cluster.fills()[6] <= 1


def test_three_unequal_nodes_fill_up_without_a_split() -> None:
    cluster = PlannedCluster([Machine("", count * GIB) for count in (1, 2, 3)])
    cluster.load(0.97 * GIB)
    cluster.settle()
    assert len(cluster.state.groups) == 1


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(scaled(3, 12)))
def test_a_full_cache_replaces_each_lost_replica_with_few_moves(seed: int) -> None:
    random, count = Random(seed), 5 + seed
    cluster = PlannedCluster([Machine("")] * count, seed)
    cluster.do(SetReplication(3), SpreadSlots(count * random.randint(1, 3)))
    cluster.settle()
    cluster.is_cache = True
    for node in random.sample(sorted(cluster.up), 2):
        cluster.moves, lost = 0, sum(node in each for each in cluster.members().values())
        cluster.up.remove(node)
        cluster.settle()
        assert all(len(cluster.up & {*nodes}) == 3 for nodes in cluster.members().values())
        assert lost <= cluster.moves <= 2 * lost


@pytest.mark.slow
def test_a_full_cache_fills_a_spare_node_with_few_migrations() -> None:
    cluster = PlannedCluster([Machine("", shards=2)] * 4)
    cluster.is_cache = True
    cluster.settle()
    assert cluster.fills()[4] > 0.85
    assert cluster.moves <= 25


def test_a_burst_splits_nothing_until_a_node_is_a_third_full() -> None:
    cluster = PlannedCluster([Machine("")] * 6)
    cluster.load(0.32 * GIB, steps=4)
    assert len(cluster.members()) == 1
    cluster.load(0.02 * GIB, steps=1)
    assert len(cluster.members()) == 2


@pytest.mark.slow
@pytest.mark.parametrize(("count", "gib"), [(4, 1.1), (5, 1.35)])
def test_a_load_that_never_pauses_fits_on_few_more_nodes_than_replicas(
    count: int, gib: float
) -> None:
    cluster, seconds = PlannedCluster([Machine("")] * count), 15
    for _ in range(seconds):
        cluster.slot_bytes += int(gib * GIB / SLOT_COUNT / seconds)
        cluster.step()
        assert max(cluster.fills().values()) < FILL_MAX
