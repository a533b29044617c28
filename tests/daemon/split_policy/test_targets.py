"""Where a new group goes."""

from rafterd.split_policy.targets import new_target, usable_nodes
from tests.daemon.split_policy.model import Model


def test_the_number_selects_the_shard_and_replicas_span_zones() -> None:
    model = Model(6, 4)
    model.zones = dict(enumerate("abcaab", 1))
    cluster = model.cluster(1)
    assert new_target(cluster, (4, 1), range(1, 7), 3) == (5, (4, 6, 3))
    assert new_target(cluster, (4, 0), [4], 1) == (4, (4,))
    assert new_target(cluster, (4, 0), [4, 5], 3) is None


def test_full_draining_and_silent_nodes_are_not_used() -> None:
    model = Model(6, 2)
    model.maxmemory = model.data_bytes
    cluster = model.cluster(1)
    del model.zones[4], cluster.figures.shards[5]
    assert usable_nodes(cluster, 1000) == [6]
