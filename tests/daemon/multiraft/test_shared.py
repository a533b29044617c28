import os

import pytest

from rafterd.counters import Counter, GroupCounter, PeerCounter
from rafterd.multiraft.counters import GroupState
from rafterd.multiraft.placement import shard_of_group
from rafterd.multiraft.shared import SharedState


def test_counters_start_at_zero_and_do_not_overlap() -> None:
    shared = SharedState(3, 5)
    for shard in range(3):
        for counter in Counter.ALL:
            assert shared.get(shard, counter) == 0
            shared.set_counter(shard, counter, 1000 * (shard + 1) + counter)
    for group in range(6):
        for word in GroupCounter.ALL:
            assert shared.get_group(group, word) == 0
            shared.set_group(group, word, 100_000 * (group + 1) + word)
    assert all(
        shared.get(shard, counter) == 1000 * (shard + 1) + counter
        for shard in range(3)
        for counter in Counter.ALL
    )
    assert all(
        shared.get_group(group, word) == 100_000 * (group + 1) + word
        for group in range(6)
        for word in GroupCounter.ALL
    )


def test_the_feature_level_outlives_shard_0() -> None:
    shared = SharedState(2, 3)
    assert shared.feature_level == 0
    for shard in range(2):
        words = shared.origin_words(shard)
        words[len(words) - 1] = 9
    assert shared.feature_level == 0
    shared.set_feature_level(1)
    shared.clear_shard(0)
    shared.clear_shard(1)
    assert shared.feature_level == 1


def test_a_forked_child_writes_what_the_parent_reads() -> None:
    shared = SharedState(1, 1)
    pid = os.fork()
    if pid == 0:
        shared.add(0, Counter.HEARTBEAT, 7)
        shared.set_route(1, 3, 9)
        os._exit(0)
    assert os.waitpid(pid, 0)[1] == 0
    assert shared.get(0, Counter.HEARTBEAT) == 7
    assert shared.route(1) == (3, 9)


def test_route_holds_the_largest_leader_and_term() -> None:
    shared = SharedState(1, 1)
    shared.set_route(1, 65535, (1 << 48) - 1)
    assert shared.route(1) == (65535, (1 << 48) - 1)


@pytest.mark.parametrize(("leader", "term"), [(65536, 1), (1, 1 << 48), (-1, 1)])
def test_a_route_out_of_range_is_refused(leader: int, term: int) -> None:
    with pytest.raises(ValueError, match="out of range"):
        SharedState(1, 1).set_route(1, leader, term)


def test_counters_wrap_instead_of_failing() -> None:
    shared = SharedState(1, 1)
    shared.set_counter(0, Counter.COMMANDS_TOTAL, (1 << 64) - 1)
    shared.add(0, Counter.COMMANDS_TOTAL, 2)
    assert shared.get(0, Counter.COMMANDS_TOTAL) == 1


def test_total_is_the_sum_over_shards() -> None:
    shared = SharedState(4, 1)
    for shard in range(4):
        shared.set_counter(shard, Counter.CLIENTS, 10 + shard)
    assert shared.total(Counter.CLIENTS) == 46


def test_views_share_memory_with_the_counters() -> None:
    shared = SharedState(2, 2)
    shared.counter_words(1)[Counter.COMMANDS_TOTAL] += 5
    shared.group_words(2)[GroupCounter.COMMIT] = 8
    assert shared.get(1, Counter.COMMANDS_TOTAL) == 5
    assert shared.get_group(2, GroupCounter.COMMIT) == 8


def test_clearing_a_dead_shard_leaves_the_others_alone() -> None:
    shared = SharedState(2, 4)
    for shard in range(2):
        shared.set_counter(shard, Counter.CLIENTS, 3)
    for group in range(1, 5):
        shared.set_route(group, 1, 2)
        shared.set_group(group, GroupCounter.STATE, GroupState.SERVING)
    shared.clear_shard(1)
    assert [shared.get(shard, Counter.CLIENTS) for shard in range(2)] == [3, 0]
    for group in range(1, 5):
        is_cleared = shard_of_group(group, 2) == 1
        assert shared.route(group) == ((0, 0) if is_cleared else (1, 2))


def test_the_newer_route_wins_and_a_known_leader_beats_none() -> None:
    shared = SharedState(1, 1)
    shared.set_route(1, 2, 5)
    assert shared.newest_route(1) == (2, 5)
    for heard, newest in (((3, 4), (2, 5)), ((0, 5), (2, 5)), ((3, 6), (3, 6)), ((0, 7), (0, 7))):
        shared.set_heard_route(1, *heard)
        assert shared.newest_route(1) == newest
    shared.set_route(1, 0, 8)
    shared.set_heard_route(1, 3, 8)
    assert shared.newest_route(1) == (3, 8)
    assert shared.of_groups(GroupCounter.ROUTE) == [0, 8]


def test_routes_from_other_nodes_are_cleared_with_shard_0() -> None:
    shared = SharedState(2, 4, (1, 2))
    for group in range(5):
        shared.set_heard_route(group, 2, group)
    shared.clear_shard(1)
    assert [shared.heard_route(group) for group in range(5)] == [(2, group) for group in range(5)]
    shared.clear_shard(0)
    assert [shared.heard_route(group) for group in range(5)] == [(0, 0)] * 5


def test_each_shard_has_its_own_counters_for_each_node() -> None:
    shared = SharedState(2, 3, (1, 2, 7))
    for shard in range(2):
        for node in (1, 2, 7):
            words = shared.peer_words(shard, node)
            assert words is not None
            assert not any(words), "no other's words"
            words[PeerCounter.LINKS_UP] = words[PeerCounter.ROUND_TRIP_MICROSECONDS] = (
                10 * shard + node
            )
    shared.clear_shard(0)
    for node in (1, 2, 7):
        cleared, kept = shared.peer_words(0, node), shared.peer_words(1, node)
        assert cleared is not None
        assert kept is not None
        assert not any(cleared)
        assert kept[PeerCounter.LINKS_UP] == 10 + node
    assert shared.get_group(3, GroupCounter.ROUTE) == 0
    assert shared.peer_words(0, 3) is None


@pytest.mark.parametrize("shard", [-1, 2])
def test_a_shard_outside_the_map_is_refused(shard: int) -> None:
    with pytest.raises(IndexError):
        SharedState(2, 3).get(shard, Counter.PID)


@pytest.mark.parametrize("group", [-1, 1025])
def test_a_group_outside_the_map_is_refused(group: int) -> None:
    with pytest.raises(IndexError):
        SharedState(2, 3).get_group(group, GroupCounter.ROUTE)


@pytest.mark.parametrize(("shards", "groups"), [(0, 1), (1, 0)])
def test_a_map_without_shards_or_groups_is_refused(shards: int, groups: int) -> None:
    with pytest.raises(ValueError, match="at least one"):
        SharedState(shards, groups)


def test_a_closed_map_is_gone() -> None:
    shared = SharedState(1, 1)
    shared.close()
    with pytest.raises(ValueError, match="released"):
        shared.get(0, Counter.PID)


def test_only_groups_that_exist_are_listed_and_their_number_never_shrinks() -> None:
    shared = SharedState(1, 1)
    shared.set_group(3, GroupCounter.KEYS, 7)
    assert shared.of_groups(GroupCounter.KEYS) == [0, 0]
    shared.add_groups(3)
    shared.add_groups(2)
    assert shared.of_groups(GroupCounter.KEYS) == [0, 0, 0, 7]
    shared.add_groups(shared.capacity)
    shared.clear_shard(0)
    assert shared.groups == 1024
    with pytest.raises(IndexError):
        shared.add_groups(1025)


def test_nodes_that_left_give_their_counters_to_new_ones() -> None:
    shared = SharedState(1, 1, (2, 1))
    kept = shared.peer_words(0, 1)
    assert kept is not None
    kept[PeerCounter.LINKS_UP] = 7
    for node in range(3, 300):
        shared.set_nodes([1])
        assert (shared.nodes, shared.peer_words(0, 1)) == ([1], kept)
        shared.set_nodes([1, node])
        words = shared.peer_words(0, node)
        assert words is not None
        assert not any(words)
        words[PeerCounter.LINKS_UP] = 1
