from rafterd.serving.connections.client_ids import ClientIds


def started(node=1, shard=0, shards=1, seconds=1.8e9, highest_id=0):
    ids = ClientIds(node, shard, shards)
    ids.start(seconds, highest_id)
    return ids


def test_ids_are_unique_among_unequal_nodes_and_exact_as_doubles():
    nodes = {1: 1, 2: 3, 3: 3, 65535: 64}
    sources = [started(node, at, count) for node, count in nodes.items() for at in range(count)]
    ids = [source.take(()) for source in sources for _ in range(20)]
    assert len(set(ids)) == len(ids)
    assert 0 < min(ids) < max(ids) < 2**53


def test_a_restarted_shard_does_not_repeat_its_ids():
    before = started(shards=2)
    last = max(before.take(()) for _ in range(500))
    assert started(shards=2, seconds=1.8e9 + 1).take(()) > last
    assert started(shards=2, seconds=0, highest_id=last).take(()) > last


def test_ids_wrap_within_the_node_and_skip_connected_clients():
    oldest = started(65535, seconds=0).take(())
    source = started(65535, highest_id=2**53 - 2)
    assert [source.take({oldest}) for _ in range(3)] == [2**53 - 1, oldest - 1, oldest + 1]
