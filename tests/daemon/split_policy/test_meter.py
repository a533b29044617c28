from dataclasses import replace

import pytest

from rafter_kv.data.state.databases import Databases
from rafter_kv.slot_table import initial_table
from rafter_kv.slots import slot_of
from rafterd.counters import Counter, GroupCounter
from rafterd.multiraft.shared import SharedState
from rafterd.split_policy.meter import is_cache, large_slots
from rafterd.split_policy.reports import History
from tests.daemon.split_policy.kit import MIB, World
from tests.kv.server.transactions.kit import connected


def test_a_report_has_rates_sizes_and_room() -> None:
    world = World()
    node = world.nodes[1]
    node.survey.begin(History())
    node.machine.databases.open(3).put(b"large", bytes(10_000))
    node.serve()
    world.nodes[2].shared.set_counter(0, Counter.WAL_IS_DISK_FULL, 1)
    world.seconds += 4
    node.survey.begin(History())
    figures = node.survey.result()
    assert figures is not None
    report = figures.reports[1, 0]
    assert (report.cpu_cores, report.free_cores) == (0.25, 2)
    assert sum(use.load for use in report.uses) == 25
    assert figures.sizes[1] >= figures.large[slot_of(b"large")] > 10_000
    assert figures.rooms == {1: (76 * MIB, 900 * MIB), 2: (76 * MIB, 0)}, "less the buffers"


def test_the_rate_of_cross_group_commands_is_published_without_questions() -> None:
    world = World()
    node = world.nodes[2]
    node.front.table = initial_table(2)
    node.serve()
    node.serve(b"MGET", b"a", b"b")
    for expected in ([200, 100], [0, 0]):
        world.seconds += 1
        node.survey.housekeep()
        counters = Counter.KEYED_PER_SECOND, Counter.CROSS_GROUP_PER_SECOND
        assert [*map(node.shared.total, counters)] == expected


@pytest.mark.slow
@pytest.mark.parametrize(
    ("pipeline", "shards", "slots"),
    [
        (b"MGET a b", 8, 1),
        (b"GET a; get b", 8, 1),
        (b"GET a; GET b", 4, 2),
        (b"MGET a b; SET a 1", 8, 2),
        (b"MGET a b", 4, 2),
        (b"SINTER a b", 8, 2),
        (b"DEL a b", 8, 2),
    ],
)
def test_shared_reads_tie_no_slots_together_on_a_node_of_many_shards(
    pipeline: bytes, shards: int, slots: int
) -> None:
    node = World().nodes[1]
    shared = SharedState(shards, 2)
    meter = replace(node.survey.meter, shared=shared, table=lambda: initial_table(2))
    with connected() as client:
        client.pipeline(*[line.split() for line in pipeline.split(b";")])
        meter.statistics = client.front.clients.statistics
    assert max(len(use.slots) for use in meter.take_uses()) == slots
    assert shared.total(Counter.CROSS_GROUP_PER_SECOND) > 0


@pytest.mark.slow
def test_a_large_value_and_a_crowded_hash_tag_stand_out_among_many_keys() -> None:
    databases = Databases()
    assert large_slots(databases) == {}
    keyspace = databases.open(5)
    keyspace.put(b"large", bytes(1_000_000))
    for number in range(20_000):
        keyspace.put((b"plain%05d" if number % 4 else b"{tag}%05d") % number, bytes(50))
    expected = {slot_of(b"large"): 1_000_000, slot_of(b"tag"): 5000 * 83}
    assert large_slots(databases) == pytest.approx(expected, rel=0.2)


def test_a_node_that_a_few_keys_without_a_ttl_fill_is_no_cache() -> None:
    node = World().nodes[1]
    shared, keyspace = node.shared, node.machine.databases.open(0)
    shared.set_counter(0, Counter.EVICTS, 1)
    shared.set_counter(0, Counter.MEMORY_LIMIT_BYTES, MIB)
    shared.set_group(1, GroupCounter.KEYS, 1001)
    shared.set_group(1, GroupCounter.EXPIRES, 1000)
    for page_bytes, queue_bytes, expected in (700, 1, True), (1, 700_000, False), (700, 1, True):
        for number in range(1000):
            keyspace.put(b"page:%d" % number, bytes(page_bytes), deadline_ms=1 << 50)
        keyspace.put(b"queue", bytes(queue_bytes))
        node.survey.housekeep()
        assert is_cache(shared) == expected
