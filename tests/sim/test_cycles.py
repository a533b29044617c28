"""Requests leave no reference cycles, and a simulation fails if they do."""

from typing import cast

import pytest

from rafter_kv.server.transactions.division import GroupPart
from rafter_storage.errors import StorageError
from rafterd.counters import Counter
from rafterd.multiraft.host.replica_making import Unservable
from rafterd.multiraft.snapshot.taker import IMAGE_NAME
from rafterd.testing.world import Violation
from tests.sim.damage import condemn, missing_redundancy
from tests.sim.idle import kill
from tests.sim.scripted import ask, bring_back, let_pass, scripted
from tests.sim.shards import WatchedMachine
from tests.sim.simulation import Cluster

FREQUENT_SNAPSHOTS = {"snapshot.log_entries": 5, "snapshot.retained": 1}


def drop_a_cycle() -> None:
    part = GroupPart()
    part.commands.append([cast("bytes", part)])


def test_a_dropped_cycle_fails_the_run_and_is_named() -> None:
    with pytest.raises(Violation, match="1 of GroupPart, list"), scripted(nodes=1):
        drop_a_cycle()


def test_commands_without_keys_are_freed_alone_and_in_a_transaction() -> None:
    lines = "SET a 1", "DBSIZE", "SCAN 0", "KEYS *", "RANDOMKEY", "SWAPDB 0 1", "FLUSHDB"
    with scripted(nodes=1, groups=2) as cluster:
        replies = ask(cluster, 1, *lines, "RAFTER.FEED LIST", "MULTI", *lines, "EXEC")
        assert replies[-1].startswith("[")


def write_until_snapshot(cluster: Cluster) -> None:
    for number in range(30):
        assert ask(cluster, 1, f"SET k{number} v") == ["OK"]
    let_pass(cluster, 3.0)


def await_repair(cluster: Cluster) -> None:
    cluster.world.wait(30.0, lambda: not missing_redundancy(cluster.nodes))
    assert not missing_redundancy(cluster.nodes)


def test_the_machine_for_a_damaged_snapshot_is_freed() -> None:
    with scripted(settings=FREQUENT_SNAPSHOTS) as cluster:
        write_until_snapshot(cluster)
        node = cluster.nodes[2]
        node.kill()
        images = [path for path in node.disk.files.paths() if path.name == IMAGE_NAME]
        (image,) = [path for path in images if f"{1:020d}" in path.parts]
        node.disk.files.flip_bit(image, 20, 0)
        node.start()
        await_repair(cluster)
        assert ask(cluster, 2, "DBSIZE") == ["30"]


@pytest.mark.parametrize("is_leader", [True, False])
@pytest.mark.parametrize("group", [0, 1])
def test_a_replica_that_goes_out_of_service_is_freed(group: int, is_leader: bool) -> None:
    with scripted() as cluster:
        assert ask(cluster, 1, "SET a 1", "EVAL return(1) 1 a") == ["OK", "1"]
        leaders = {number for number, _ in cluster._leader(group)}
        node = min(leaders if is_leader else cluster.nodes.keys() - leaders)
        condemn(cluster.nodes[node], group)
        await_repair(cluster)
        assert ask(cluster, node, "GET a") == ["1"]


def test_so_is_one_that_was_installing_a_snapshot(monkeypatch: pytest.MonkeyPatch) -> None:
    with scripted(settings=FREQUENT_SNAPSHOTS) as cluster:
        node, drop_keys = cluster.nodes[3], WatchedMachine.drop_keys

        def interrupt(machine: WatchedMachine) -> None:
            monkeypatch.undo()
            drop_keys(machine)
            condemn(node, 1)

        kill(cluster, node)
        let_pass(cluster, 5.0)
        write_until_snapshot(cluster)
        monkeypatch.setattr(WatchedMachine, "drop_keys", interrupt)
        bring_back(node)
        let_pass(cluster, 5.0)
        assert node._shared.total(Counter.REPAIRS_TOTAL) == 1


@pytest.mark.parametrize("error", [StorageError, Unservable])
def test_and_one_that_cannot_be_opened_beside_the_others(
    error: type[Exception], monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(_machine: WatchedMachine) -> int:
        monkeypatch.undo()
        raise error("a planted fault")

    with scripted() as cluster:
        monkeypatch.setattr(WatchedMachine, "open", fail)
        condemn(cluster.nodes[2], 1)
        await_repair(cluster)
        assert WatchedMachine.open is not fail
