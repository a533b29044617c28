"""Damaged replicas are rebuilt without an operator: whole nodes, in virtual time."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest

from rafter_storage.directory_verification import verify_node
from rafter_storage.errors import StorageError
from rafter_storage.quarantine import Quarantine
from rafter_storage.replica_marks import ReplicaMarks
from rafter_storage.snapshot_store import SnapshotStore
from rafterd.counters import Counter
from rafterd.multiraft.placement import SYSTEM_GROUP, generation_of, shard_of_group
from rafterd.shard import repairs
from rafterd.testing.determinism import determined_by
from rafterd.testing.world import World
from tests.sim.damage import (
    Harm,
    condemn,
    flip_header,
    flip_record,
    missing_redundancy,
    truncate_log,
    truncate_snapshots,
)
from tests.sim.nodes import SimNode
from tests.sim.plans import make_plan
from tests.sim.simulation import Cluster

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    world = World(1)
    with determined_by(world):
        plan = make_plan(world.draw, ())
        plan = dataclasses.replace(
            plan, nodes=3, replication=3, groups=2, shards=1, tick_milliseconds=50,
            election_timeout_ticks=12, delay_seconds=(50e-6, 500e-6), sync_seconds=(100e-6, 3e-3),
            buggify_chance=0.0, has_moves=False,
            settings={"storage.segment_bytes": 64 << 10, "snapshot.retained": 1},
        )  # fmt: skip
        made = Cluster(world, plan)
        for node in made.nodes.values():
            node.start()
        world.run_until(2.0)
        made._upgrade()
        for _ in range(3):
            made._come_back()  # writes to each group
        yield made
        world.raise_violation()


def restart_with(node: SimNode, harm: Harm, group: int) -> None:
    node.lose_power()
    harm(node, group)
    node.power_up()


def idle(cluster: Cluster, seconds: float) -> None:
    cluster.world.run_until(cluster.world.now + seconds)


def heal(cluster: Cluster) -> None:
    idle(cluster, 0.5)
    cluster.world.wait(30.0, lambda: not missing_redundancy(cluster.nodes))
    assert not missing_redundancy(cluster.nodes)
    cluster._compare_replicas()


def generations(node: SimNode) -> dict[int, int]:
    """Return those of the replicas that were rebuilt, by group."""
    replicas = node.shards[0].services.engine.replicas.items()
    return {group: found for group, each in replicas if (found := generation_of(each.node.node_id))}


def kept(node: SimNode) -> list[Path]:
    return [path for path in node.disk.files.paths() if "damaged" in path.parts]


@pytest.mark.parametrize(
    ("harm", "group", "rebuilt"),
    [
        (flip_record, 1, {1}),
        (flip_record, 0, {0}),
        (flip_header, 1, {0, 1, 2}),
        (truncate_log, 1, {0, 1, 2}),
    ],
)
def test_a_damaged_log_is_rebuilt_once_under_new_ids(
    cluster: Cluster, harm: Harm, group: int, rebuilt: set[int]
) -> None:
    node = cluster.nodes[2]
    restart_with(node, harm, group)
    heal(cluster)
    before = generations(node)
    assert before.keys() == rebuilt
    assert node._shared.total(Counter.REPAIRS_TOTAL) == len(rebuilt)
    assert any(path.suffix == ".log" for path in kept(node))
    node.kill()
    directory = Path(node._config.node.data_dir)
    assert not verify_node(node.disk.files, directory, shard_of_group).damages
    node.start()
    heal(cluster)
    assert generations(node) == before


@pytest.mark.parametrize("group", [0, 1])
def test_a_replica_without_a_valid_snapshot_gets_one_from_its_peers(
    cluster: Cluster, group: int
) -> None:
    for node in cluster.nodes.values():
        shard = node.shards[0]
        shard.loop.call_soon(shard.services.host.snapshots.request, group)
    idle(cluster, 2.0)
    restart_with(node, truncate_snapshots, group)
    heal(cluster)
    assert generations(node).keys() == {group}
    assert any(path.name == f"{group:020d}" for path in kept(node))


def test_running_replicas_and_leaders_are_rebuilt_one_after_the_other(cluster: Cluster) -> None:
    for node in cluster.nodes.values():
        condemn(node, SYSTEM_GROUP)
        condemn(node, 1)
        heal(cluster)
        assert generations(node).keys() == {0, 1}


@pytest.mark.parametrize(("harm", "count"), [(flip_record, 4), (flip_header, 11)])
def test_a_repair_survives_a_power_loss_after_each_step(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, harm: Harm, count: int
) -> None:
    node = cluster.nodes[2]
    steps: set[object] = set()

    def crash_once_after(owner: type, name: str, *, per_call: bool = False) -> None:
        original = getattr(owner, name)

        def crashing(self: object, *arguments: object) -> object:
            result, step = original(self, *arguments), (name, per_call and arguments)
            if step in steps:
                return result
            steps.add(step)
            cluster.world.after(0.01, node.lose_power)
            cluster.world.after(0.02, node.power_up)
            raise StorageError("no further step is taken before the power fails")

        monkeypatch.setattr(owner, name, crashing)

    crash_once_after(Quarantine, "keep_replica")
    crash_once_after(Quarantine, "keep_log")
    crash_once_after(ReplicaMarks, "store", per_call=True)
    crash_once_after(SnapshotStore, "remove_group", per_call=True)
    restart_with(node, harm, SYSTEM_GROUP)
    heal(cluster)
    assert len(steps) == count


def test_nothing_is_destroyed_without_a_majority(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(repairs, "ALARM_SECONDS", 3.0)
    monkeypatch.setattr(repairs, "logger", logger := Mock())
    damaged = cluster.nodes[2], cluster.nodes[3]
    for node in damaged:
        condemn(node, 1)
    idle(cluster, 5.0)
    assert "rafterd recover" in str(logger.error.call_args.args[0])
    for node in damaged:
        assert node._shared.total(Counter.REPAIRS_BLOCKED) == 1
        assert 1 in node.shards[0].services.host.store.groups()
        assert not kept(node)
    # One of them can be read again, and stays until the other is rebuilt.
    damaged[0].kill()
    damaged[0].start()
    heal(cluster)


def test_repairs_of_a_bad_disk_end_even_across_restarts(cluster: Cluster) -> None:
    node = cluster.nodes[2]
    for _ in range(repairs.REPAIRS_MAX):
        condemn(node, 1)
        heal(cluster)
    for _ in range(2):
        condemn(node, 1)
        idle(cluster, 3.0)
        assert node._shared.total(Counter.REPAIRS_BLOCKED) == 1
        node.kill()
        node.start()
        heal(cluster)


def test_a_node_with_rebuilt_replicas_can_be_replaced(cluster: Cluster) -> None:
    restart_with(cluster.nodes[2], flip_header, 1)
    heal(cluster)
    cluster.operator.replace(cluster.nodes[2])
    cluster._await_replacements()
    heal(cluster)


@pytest.mark.parametrize("survivor", [1, 2])
def test_recovery_works_after_one_repair_and_during_a_blocked_one(
    cluster: Cluster, survivor: int
) -> None:
    restart_with(cluster.nodes[2], flip_header, 1)
    heal(cluster)
    for number in (2, 3):
        condemn(cluster.nodes[number], 1)
    idle(cluster, 1.0)
    for node in cluster.nodes.values():
        node.kill()
    cluster.nodes[survivor].go_on_alone()
    for number, node in cluster.nodes.items():
        if number != survivor:
            node.lose_disk()
        node.start()
    cluster.world.wait(
        30.0,
        lambda: (
            all(len(cluster.live_replicas(g)) == 3 for g in range(3))
            and not missing_redundancy(cluster.nodes)
        ),
    )
    heal(cluster)
    assert len(cluster.live_replicas(1)) == 3
