"""The memory in use, and the groups that may grow, over real shared memory."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

import pytest

from rafter_transport.payload import Channel, PayloadError
from rafterd.counters import Counter
from rafterd.kv_service.leader.kv_group import KvService
from rafterd.multiraft.counters import CounterId
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.shared import SharedState
from rafterd.shard.memory.eviction import Evictor
from rafterd.shard.memory.limit import FULL_SECONDS, ShardMemory
from tests.daemon.admin_kit import receive

MIB = 1 << 20
MEMBERS = {1: (1, 2), 2: (1, 3)}


class Bench:
    """Shard 0 of two, of node 1. Group 1 has its other replica on node 2, group 2 on node 3."""

    def __init__(self, bytes_max: int) -> None:
        self.shared = SharedState(2, 2)
        self.services = {
            group: SimpleNamespace(
                admission=SimpleNamespace(may_grow=True, claims=SimpleNamespace())
            )
            for group in MEMBERS
        }
        self.now_seconds = 0.0
        self.tail_bytes = 0
        self.sent: list[tuple[int, int, Channel, Any]] = []
        self.memory = ShardMemory(
            node=1,
            shard=0,
            configured_bytes=bytes_max,
            shared=self.shared,
            services=cast("dict[int, KvService]", self.services),
            members=MEMBERS.__getitem__,
            links=self,
            shard_counts=self,
            shrink_tails=self.shrink_tails,
            now_seconds=lambda: self.now_seconds,
            evictor=cast("Evictor", self),
        )
        self.is_on = False
        self.takes_any_key = False
        self.evicting: set[int] = set()
        self.demands: list[tuple[int, ...]] = []

    def makes_space(self, group: int) -> bool:
        return group in self.evicting

    def demand(self, *numbers: int) -> None:
        self.demands.append(numbers)

    def post(self, node: int, shard: int, channel: Channel, item: Any) -> bool:
        self.sent.append((node, shard, channel, item))
        return True

    def shrink_tails(self, bytes_max: int) -> int:
        self.tail_bytes = min(self.tail_bytes, bytes_max)
        return self.tail_bytes

    def flush(self) -> None:
        """Nothing waits."""

    def shard_count(self, node: int) -> int | None:
        return {2: 2}.get(node)

    def grow(self, bytes_: int, shard: int = 0) -> None:
        self.shared.set_counter(shard, Counter.MEMORY_GROWTH_BYTES, bytes_)

    def growing(self) -> list[int]:
        self.memory.publish()
        return [group for group, service in self.services.items() if service.admission.may_grow]


def test_data_and_log_tails_count_whatever_the_size_of_the_process() -> None:
    bench = Bench(200 * MIB)
    bench.memory.count(1, 120 * MIB)
    bench.memory.count(2, 60 * MIB)
    bench.tail_bytes = 3 * MIB
    for growth_mib in (0, 300):
        bench.grow(growth_mib * MIB)
        assert (bench.growing(), bench.memory.ask_for_space([])) == ([1, 2], False)
        assert bench.shared.get(0, Counter.MEMORY_USED_BYTES) == 183 * MIB


def test_all_shards_of_a_node_share_its_limit() -> None:
    bench = Bench(100 * MIB)
    bench.memory.count(1, 60 * MIB)
    bench.grow(60 * MIB)
    assert bench.growing() == [1, 2]
    # The other shard's cache is from before the limit was lowered, in the last case.
    for data_mib, cache_mib, growing in (40, 0, []), (39, 0, [1, 2]), (39, 20, [1, 2]):
        bench.shared.set_counter(1, Counter.MEMORY_DATA_BYTES, data_mib * MIB)
        bench.shared.set_counter(1, Counter.MEMORY_USED_BYTES, (data_mib + cache_mib) * MIB)
        assert bench.growing() == growing


def test_groups_of_a_full_node_do_not_grow_while_it_says_so() -> None:
    bench = Bench(0)
    receive(bench.memory, 2, 0, [["status", 1], ["memory-full", 1]])
    assert bench.growing() == [2]
    bench.now_seconds = FULL_SECONDS / 2
    receive(bench.memory, 2, 0, [["memory-full", 1]])
    bench.now_seconds = FULL_SECONDS
    assert bench.growing() == [2]
    bench.now_seconds = 2 * FULL_SECONDS
    assert bench.growing() == [1, 2]


def test_only_a_full_node_tells_the_leaders_of_its_groups() -> None:
    bench = Bench(10 * MIB)
    leaders = {1: 2, 2: 1, 3: 2, 4: 0, 5: 3}  # of node 3 nobody has heard yet
    replicas = cast(
        "list[Replica]",
        [SimpleNamespace(group=group, leader=leader) for group, leader in leaders.items()],
    )
    bench.memory.publish()
    bench.memory.tell_leaders(replicas)
    assert {item[0] for *_, item in bench.sent} == {"memory-free"}
    bench.sent.clear()
    bench.memory.count(1, 10 * MIB)
    bench.grow(20 * MIB)
    bench.memory.publish()
    bench.memory.tell_leaders(replicas)
    told = [each for each in bench.sent if each[3][0] != "memory-free"]
    assert told == [(2, 1, Channel.ADMIN, ["memory-full", 1])]


def test_a_group_that_is_opened_while_a_node_is_full_does_not_grow() -> None:
    bench = Bench(0)
    service = bench.services.pop(1)
    receive(bench.memory, 2, 0, [["memory-full", 1]])
    bench.memory.publish()
    bench.services[1] = service
    assert bench.growing() == [2]


def test_log_tails_shrink_as_the_data_grows() -> None:
    bench = Bench(100 * MIB)
    bench.grow(200 * MIB)
    for data_mib in range(98):
        bench.tail_bytes = 96 * MIB
        bench.memory.count(1, data_mib * MIB)
        assert bench.growing() == [1, 2]
    assert 0 < bench.tail_bytes < MIB


def test_a_node_without_data_is_not_full_however_low_its_limit() -> None:
    bench = Bench(MIB)
    bench.grow(200 * MIB)
    assert bench.growing() == [1, 2]


def test_deleting_a_little_data_makes_room_although_the_process_keeps_its_size() -> None:
    bench = Bench(200 * MIB)
    bench.grow(200 * MIB)
    for data_mib, growing in (200, []), (199, [1, 2]), (200, []):
        bench.memory.count(1, data_mib * MIB)
        assert bench.growing() == growing


def test_an_excess_is_divided_by_size_and_a_group_that_evicts_may_grow() -> None:
    bench, node = Bench(100 * MIB), SimpleNamespace(applied=7)
    replicas: Any = [SimpleNamespace(group=n, leader=3 - n, node=node) for n in MEMBERS]
    bench.memory.count(1, 76 * MIB)
    bench.memory.count(2, 19 * MIB)
    bench.grow(95 * MIB)
    assert bench.growing() == [1, 2]
    assert not bench.memory.ask_for_space(replicas)
    bench.memory.count(1, 152 * MIB)
    bench.memory.count(2, 38 * MIB)
    bench.grow(190 * MIB)
    bench.evicting = {2}
    assert bench.growing() == [2]
    assert bench.memory.ask_for_space(replicas)
    ((leader, _, _, item),) = bench.sent
    receive(bench.memory, 5, 0, [item])
    assert (leader, bench.demands) == (2, [(1, 2, 7, 19 * MIB // 2), (5, 1, 7, 38 * MIB)])
    with pytest.raises(PayloadError):
        receive(bench.memory, 5, 0, [item[:3]])


def test_what_the_feeds_of_any_shard_will_free_causes_neither_eviction_nor_refusal() -> None:
    bench = Bench(100 * MIB)
    bench.memory.count(1, 110 * MIB)
    for trimmable_mib, growing, evicts in (15, [1, 2], False), (11, [1, 2], True), (10, [], True):
        bench.shared.set_counter(1, Counter.MEMORY_TRIMMABLE_BYTES, trimmable_mib * MIB)
        assert (bench.growing(), bench.memory.ask_for_space([])) == (growing, evicts)


def test_streams_count_before_their_shard_has_seen_a_lower_limit() -> None:
    bench = Bench(128 * MIB)
    bench.memory.count(1, 138 * MIB)
    for streams_mib, growing in (20, [1, 2]), (19, []):  # 9 MiB are reserved
        bench.shared.set_counter(1, Counter.MEMORY_STREAMS_BYTES, streams_mib * MIB)
        assert bench.growing() == growing


def test_feeds_that_are_not_trimmed_let_a_node_exceed_its_limit_by_an_eighth_at_most() -> None:
    bench = Bench(800 * MIB)
    bench.shared.set_counter(0, Counter.MEMORY_TRIMMABLE_BYTES, 700 * MIB)
    for data_mib, growing in (899, [1, 2]), (900, []):
        bench.memory.count(1, data_mib * MIB)
        assert (bench.growing(), bench.memory.ask_for_space([])) == (growing, True)


@pytest.mark.parametrize("limit", [Counter.MEMORY_SAFE_BYTES, Counter.MEMORY_SHARD_SAFE_BYTES])
def test_the_limit_of_the_machine_stops_growth_even_with_an_eviction_policy(
    limit: CounterId,
) -> None:
    bench = Bench(0)
    bench.evicting = {1, 2}
    bench.shared.set_counter(0, limit, 100 * MIB)
    bench.memory.count(1, 100 * MIB)
    assert bench.growing() == []
    bench.memory.count(1, 90 * MIB)
    assert bench.growing() == [1, 2]
    receive(bench.memory, 2, 0, [["memory-full", 2]])
    assert bench.growing() == [2]


def test_streams_with_noevict_that_fill_the_limit_stop_growth_despite_eviction() -> None:
    bench = Bench(100 * MIB)
    bench.evicting = {1, 2}
    bench.memory.count(1, 110 * MIB)
    for streams_mib, growing in (94, [1, 2]), (95, []), (0, [1, 2]):
        bench.shared.set_counter(1, Counter.MEMORY_NOEVICT_BYTES, streams_mib * MIB)
        assert bench.growing() == growing


def test_groups_share_the_memory_that_is_left() -> None:
    bench = Bench(800 * MIB)
    for group in MEMBERS:
        bench.memory.count(group, 100 * MIB)
    bench.growing()
    assert bench.services[1].admission.claims.claim(400 * MIB) == 400 * MIB
    assert bench.services[2].admission.claims.claim(100 * MIB) == 400 * MIB
    assert bench.services[1].admission.claims.claim(100 * MIB) == 700 * MIB


def test_caches_shrink_at_the_limit_of_the_machine() -> None:
    bench = Bench(0)
    bench.shared.set_counter(0, Counter.MEMORY_SAFE_BYTES, 100 * MIB)
    assert 0 < bench.memory.cache_bytes_max() < 100 * MIB
    bench.memory.count(1, 100 * MIB)
    bench.memory.publish()
    assert bench.memory.cache_bytes_max() == 0


def test_a_full_node_tells_every_possible_leader_what_it_can_still_hold() -> None:
    bench = Bench(10 * MIB)
    bench.memory.count(1, 10 * MIB)
    bench.memory.publish()
    bench.memory.tell_leaders(cast("list[Replica]", [SimpleNamespace(group=1, leader=1)]))
    assert bench.sent == [(2, 1, Channel.ADMIN, ["memory-free", 17 * MIB])]


def test_a_leader_admits_only_what_its_smallest_replica_can_hold() -> None:
    leader, follower = Bench(800 * MIB), Bench(160 * MIB)
    follower.memory.tell_leaders(cast("list[Replica]", [SimpleNamespace(group=1, leader=2)]))
    receive(leader.memory, 2, 0, [follower.sent[0][3]])
    for group in MEMBERS:
        leader.memory.count(group, 10 * MIB)
    leader.memory.publish()
    assert [each.admission.claims.claim(0) for each in leader.services.values()] == [
        160 * MIB,
        880 * MIB,
    ]
    leader.now_seconds = FULL_SECONDS
    assert leader.services[1].admission.claims.claim(0) == 880 * MIB
