"""Listings on shard ports, for cluster clients that have missed a change of topology."""

from rafter_kv.slots import slot_of
from tests.sim.idle import kill
from tests.sim.plans import CLIENT_PORT
from tests.sim.scripted import ask, bring_back, let_pass, scripted


def test_after_a_restart_each_former_owner_of_a_tag_still_lists_it() -> None:
    with scripted(nodes=1, shards=3) as cluster:
        slot = slot_of(b"q")
        assert ask(cluster, 1, "SET {q} v") == ["OK"]
        for move in f"2 {slot - 1}-{slot}", f"3 {slot}":
            assert ask(cluster, 1, f"RAFTER.RESHARD MOVE {move}") == ["OK"]
            let_pass(cluster, 3.0)
        kill(cluster, cluster.nodes[1])
        bring_back(cluster.nodes[1])
        let_pass(cluster, 3.0)
        for port in range(CLIENT_PORT + 1, CLIENT_PORT + 4):
            assert ask(cluster, 1, "SCAN 0 MATCH {q}*", port=port) == ["[b'0', [b'{q}']]"]
