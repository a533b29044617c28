from collections.abc import Iterator
from time import monotonic
from typing import Any

import pytest
import redis
from redis.exceptions import ClusterDownError

from rafter_kv.server.front_end.discovery.expected_slots import MEMORY_SECONDS
from rafter_kv.server.front_end.front_end import ClientLimits
from rafter_kv.slots import group_by_slot, slot_of
from tests.kv.fake_front_end import FakeFrontEnd, FakeServer, serving
from tests.support.raw_client import RawClient, request
from tests.support.waiting import wait_for

GROUPS = 7
OWN = [2, 4, 6]
"""Groups of shard 0, which node 1 leads at first."""


def keys_of(groups: list[int]) -> list[bytes]:
    return [b"key of %d" % group for group in groups]


def tag_of(group: int) -> bytes:
    owners = group_by_slot(GROUPS)
    return next(b"{%d}" % n for n in range(99) if owners[slot_of(b"%d" % n)] == group)


def store_tags(front_end: FakeFrontEnd) -> None:
    """Leave one key in each group, which has a slot of that group and so stays in a migration."""
    for group, keyspace in front_end.keyspaces.items():
        keyspace.remove(b"key of %d" % group)
        keyspace.put(tag_of(group), b"v")


def restart(front_end: FakeFrontEnd, seconds_ago: float = 0.0) -> None:
    expected = front_end.clients.statistics.expected_slots
    for group in OWN:
        expected.note_restart(group, monotonic() - seconds_ago)


@pytest.fixture
def front_end() -> FakeFrontEnd:
    front_end = FakeFrontEnd(GROUPS)
    front_end.leaders = {group: 1 if group in OWN else 2 for group in front_end.groups}
    for group, keyspace in front_end.keyspaces.items():
        keyspace.put(b"key of %d" % group, b"v")
    return front_end


@pytest.fixture
def shard(front_end: FakeFrontEnd) -> Iterator[FakeServer]:
    """The port of a shard that leads some of the groups."""
    front_end.answers_for_shard = True
    with serving(front_end) as server:
        yield server


def test_in_standalone_mode_a_shard_port_covers_all_keys(
    front_end: FakeFrontEnd, shard: FakeServer
) -> None:
    front_end.limits = ClientLimits(announced_mode="standalone")
    keys = keys_of([*front_end.groups])
    with redis.Redis(port=shard.port) as client:
        assert [sorted(client.keys()), sorted(client.scan_iter(count=2))] == [keys, keys]
        assert [client.dbsize(), *client.pipeline().dbsize().execute()] == [GROUPS, GROUPS]
        client.flushall()
        assert client.dbsize() == 0


def test_a_shard_port_answers_for_the_groups_it_leads(
    front_end: FakeFrontEnd, shard: FakeServer
) -> None:
    with redis.Redis(port=shard.port) as client:
        assert client.keys() == client.scan()[1] == keys_of(OWN)
        assert client.dbsize() == len(OWN)
        assert client.info("keyspace")["db0"]["keys"] == len(OWN)
        assert client.flushall()
        assert client.dbsize() == 0
    left = [group for group, keyspace in front_end.keyspaces.items() if keyspace.key_count]
    assert left == [1, 3, 5, 7]


def test_the_shared_port_answers_for_all_groups(front_end: FakeFrontEnd) -> None:
    with serving(front_end) as server, redis.Redis(port=server.port) as client:
        assert client.keys() == client.scan()[1] == keys_of([*front_end.groups])
        assert client.dbsize() == client.info("keyspace")["db0"]["keys"] == GROUPS
        assert client.flushall()
        assert client.dbsize() == 0


@pytest.mark.parametrize("has_split", [False, True])
def test_a_replica_reads_the_keys_of_its_primary_and_takes_no_flush(
    front_end: FakeFrontEnd, shard: FakeServer, has_split: bool
) -> None:
    front_end.leaders = {group: 3 if group == 4 else 2 for group in front_end.groups}
    store_tags(front_end)
    keys = [tag_of(2), tag_of(6)]
    if has_split:
        front_end.move([0], 3)
    with redis.Redis(port=shard.port) as client:
        assert sorted(client.scan_iter()) == sorted(client.keys()) == sorted(keys)
        assert client.dbsize() == 2
        assert client.randomkey() in keys
        assert client.pipeline().keys().dbsize().execute() == [keys, 2]
        front_end.submitted.clear()
        with pytest.raises(redis.ReadOnlyError):
            client.flushdb()
    assert front_end.submitted == []


def assert_refuses_to_count(client: Any) -> None:
    for line in "KEYS *", "DBSIZE", "RANDOMKEY":
        with pytest.raises(ClusterDownError, match="send READONLY"):
            client.execute_command(*line.split())
    replies = client.pipeline().keys().dbsize().execute(raise_on_error=False)
    assert [*map(type, replies)] == [ClusterDownError] * 2


def test_scan_at_a_replica_lists_its_primary_for_a_host_that_has_sent_it_other_keys(
    front_end: FakeFrontEnd, shard: FakeServer
) -> None:
    front_end.leaders.update({2: 2, 6: 2})
    with redis.Redis(port=shard.port) as client:
        client.get(tag_of(4))
        lose_groups(front_end, {4: 3})
        assert sorted(client.scan_iter()) == keys_of(OWN)


def test_scan_at_a_replica_also_lists_what_it_may_have_led(
    front_end: FakeFrontEnd, shard: FakeServer
) -> None:
    front_end.leaders = {group: 3 if group == 4 else 2 for group in front_end.groups}
    restart(front_end)
    with redis.Redis(port=shard.port) as client:
        assert client.scan()[1] == keys_of(OWN)
        assert_refuses_to_count(client)
        client.readonly()
        assert client.keys() == keys_of([2, 6])
        assert client.dbsize() == 2


def lose_groups(front_end: FakeFrontEnd, leaders: dict[int, int]) -> None:
    for group in leaders:
        for is_here in True, False:
            front_end.clients.statistics.expected_slots.note_leader(group, is_here, monotonic())
    front_end.leaders.update(leaders)


@pytest.mark.parametrize("has_reconnected", [False, True])
def test_a_former_primary_refuses_to_count_for_a_client_that_may_know_its_successor(
    front_end: FakeFrontEnd, shard: FakeServer, has_reconnected: bool
) -> None:
    with redis.Redis(port=shard.port) as client:
        client.get(tag_of(2)) if has_reconnected else client.ping()
        lose_groups(front_end, dict.fromkeys(OWN, 2))
        if has_reconnected:
            client.connection_pool.disconnect()
        assert_refuses_to_count(client)
        assert client.scan()[1] == keys_of(OWN)
        client.readonly()
        assert [client.keys(), client.dbsize()] == [keys_of(OWN), len(OWN)]
        assert client.pipeline().keys().dbsize().execute() == [keys_of(OWN), len(OWN)]


def test_a_former_primary_refuses_to_count_for_a_monitor_that_sends_no_keys(
    front_end: FakeFrontEnd, shard: FakeServer
) -> None:
    lose_groups(front_end, dict.fromkeys(OWN, 2))
    with redis.Redis(port=shard.port) as client:
        assert_refuses_to_count(client)
        assert client.info("keyspace")["db0"]["keys"] == 0


def test_a_former_primary_counts_its_only_group_rather_than_that_of_its_new_primary(
    front_end: FakeFrontEnd, shard: FakeServer
) -> None:
    keys = [key for key in keys_of([*front_end.groups]) if slot_of(key) >= 8192]
    front_end.move(range(16384), 2)
    front_end.move(range(8192, 16384), 4)
    front_end.leaders[2] = 2
    lose_groups(front_end, {4: 3})
    with redis.Redis(port=shard.port) as client:
        assert [sorted(client.keys()), client.dbsize()] == [keys, len(keys)]


def test_a_former_primary_answers_for_its_group_if_the_client_cannot_know_its_successor(
    front_end: FakeFrontEnd, shard: FakeServer
) -> None:
    keys = [key for key in keys_of([*front_end.groups]) if slot_of(key) >= 8192]
    front_end.move(range(16384), 2)
    front_end.move(range(8192, 16384), 4)
    front_end.leaders[2] = 2
    with redis.Redis(port=shard.port) as client:
        client.ping()
        lose_groups(front_end, {4: 3})
        assert [sorted(client.keys()), client.dbsize()] == [keys, len(keys)]


def test_a_shard_waits_for_the_groups_of_a_lost_node_which_it_may_lead_next(
    front_end: FakeFrontEnd, shard: FakeServer
) -> None:
    """A client that has this shard's answer does not ask it again for what it takes over."""
    for command, answer in (
        (request(b"DBSIZE"), b":3\r\n"),
        (request(b"KEYS", b"*4"), b"*1\r\n$8\r\nkey of 4\r\n"),
        (request(b"SCAN", b"0", b"MATCH", b"*4"), b"*2\r\n$1\r\n0\r\n*1\r\n$8\r\nkey of 4\r\n"),
    ):
        front_end.leaders[4], front_end.unreachable = 3, {3}
        shard.call(front_end.hold)
        with RawClient(shard.port) as client:
            client.send(command)
            wait_for(lambda: front_end.pending_count == 1)
            assert front_end.submitted[-1] == (4, [b"DBSIZE"], False)
            front_end.leaders[4] = 1
            shard.call(front_end.release)
            client.send(request(b"QUIT"))
            assert client.rest() == answer + b"+OK\r\n"


def test_a_shard_refuses_while_a_group_finds_no_leader_and_takes_commands_again(
    front_end: FakeFrontEnd, shard: FakeServer
) -> None:
    front_end.leaders[5] = 0
    front_end.failure = "-CLUSTERDOWN No Raft leader; nothing was executed"
    front_end.failing_groups = {5}
    with RawClient(shard.port) as client:
        for name in (b"FLUSHALL", b"DBSIZE"):
            assert client.command(name).startswith(b"-CLUSTERDOWN ")
        assert client.command(b"PING") == b"+PONG\r\n"
    assert {group for group, _, _ in front_end.submitted} == {5}


def test_commands_after_a_waiting_command_take_effect_after_it(
    front_end: FakeFrontEnd, shard: FakeServer
) -> None:
    front_end.leaders[5] = 0
    key = next(b"%d" % n for n in range(99) if group_by_slot(GROUPS)[slot_of(b"%d" % n)] in OWN)
    with RawClient(shard.port) as client:
        client.send(request(b"FLUSHALL") + request(b"SET", key, b"v") + request(b"QUIT"))
        assert client.rest() == b"+OK\r\n+OK\r\n+OK\r\n"
        assert sum(front_end.keyspaces[group].key_count for group in OWN) == 1


def test_the_former_leader_of_the_only_group_still_answers_for_it_on_older_connections(
    front_end: FakeFrontEnd, shard: FakeServer
) -> None:
    front_end.move(range(16384), 2)
    with redis.Redis(port=shard.port) as older, redis.Redis(port=shard.port) as newer:
        older.ping()
        front_end.leaders[2] = 3
        with pytest.raises(redis.ReadOnlyError):
            newer.flushall()
        assert older.dbsize() == len(older.keys()) == len(older.scan()[1]) == GROUPS
        assert older.flushall()
    assert front_end.keyspaces[2].key_count == 0


def test_a_cluster_client_that_has_missed_the_first_split_still_flushes_all_keys(
    front_end: FakeFrontEnd, shard: FakeServer
) -> None:
    front_end.move(range(16384), 2)
    with redis.Redis(port=shard.port) as client:
        client.ping()
        front_end.move(range(8192), 1)
        assert client.dbsize() < GROUPS
        assert client.flushall()
    assert front_end.keyspaces[1].key_count == front_end.keyspaces[2].key_count == 0


@pytest.mark.parametrize("reads_after_the_split", [False, True])
def test_new_connections_of_a_client_with_the_old_layout_cover_all_keys(
    front_end: FakeFrontEnd, shard: FakeServer, reads_after_the_split: bool
) -> None:
    keys = keys_of([*front_end.groups])
    front_end.move(range(16384), 2)
    with redis.Redis(port=shard.port) as client:
        assert client.get(keys[0])
    front_end.move(range(8192), 1)
    if reads_after_the_split:
        with redis.Redis(port=shard.port) as client:
            assert all(map(client.get, keys))
    with redis.Redis(port=shard.port) as client:
        assert sorted(client.keys()) == sorted(client.scan_iter()) == keys
        assert client.flushall()
    assert front_end.keyspaces[1].key_count == front_end.keyspaces[2].key_count == 0


def test_a_client_with_the_new_layout_gets_only_the_keys_of_the_shard(
    front_end: FakeFrontEnd, shard: FakeServer
) -> None:
    own = [key for key in keys_of([*front_end.groups]) if slot_of(key) >= 8192]
    front_end.move(range(16384), 2)
    front_end.move(range(8192), 1)
    with redis.Redis(port=shard.port) as client:
        assert all(map(client.get, own))
        assert sorted(client.keys()) == sorted(client.scan_iter()) == own


def test_only_scan_covers_a_used_group_whose_leader_has_moved(
    front_end: FakeFrontEnd, shard: FakeServer
) -> None:
    with redis.Redis(port=shard.port) as client:
        client.get(tag_of(4))
    front_end.leaders[4] = 2
    with redis.Redis(port=shard.port) as client:
        assert client.scan()[1] == keys_of(OWN)
        assert len(client.keys()) == client.dbsize() == len(OWN) - 1
        assert client.flushall()
    assert front_end.keyspaces[4].key_count == 1


@pytest.mark.parametrize("count", [1, 100])
def test_a_restarted_shard_lists_the_keys_of_a_tag_that_it_may_have_led(
    front_end: FakeFrontEnd, shard: FakeServer, count: int
) -> None:
    front_end.leaders[4] = 2
    restart(front_end)
    for group in (3, 4):
        front_end.keyspaces[group].put(tag_of(group), b"v")
    with redis.Redis(port=shard.port) as client:
        for group, keys in (3, []), (4, [tag_of(4)]):
            pattern = tag_of(group) + b"*"
            assert [*client.scan_iter(pattern, count=1)] == keys
            assert client.keys(pattern) == [], "the client may ask the leader too"
            client.mget([tag_of(group)] * count)
            assert client.keys(pattern) == [tag_of(group)]
            assert client.pipeline().keys(pattern).execute() == [[tag_of(group)]]


def scan_tag(shard: FakeServer, tag: bytes) -> list[bytes]:
    with redis.Redis(port=shard.port) as client:
        return [*client.scan_iter(tag + b"*")]


@pytest.mark.parametrize("has_split", [False, True])
@pytest.mark.parametrize("seconds_ago", [None, MEMORY_SECONDS])
def test_scan_leaves_a_tag_to_its_primary_unless_the_shard_had_it_lately(
    front_end: FakeFrontEnd, shard: FakeServer, has_split: bool, seconds_ago: float | None
) -> None:
    front_end.leaders[4] = 2
    store_tags(front_end)
    if has_split:
        front_end.move([0], 3)
    if seconds_ago is not None:
        restart(front_end, seconds_ago)
    assert [scan_tag(shard, tag_of(group)) for group in (2, 3, 4)] == [[tag_of(2)], [], []]


@pytest.mark.parametrize("is_restarted", [False, True])
@pytest.mark.parametrize("is_primary", [False, True])
def test_scan_finds_a_tag_that_has_migrated_for_a_client_that_has_sent_no_key(
    front_end: FakeFrontEnd, shard: FakeServer, is_restarted: bool, is_primary: bool
) -> None:
    tag = tag_of(4)
    store_tags(front_end)
    if not is_restarted:
        front_end.clients.statistics.expected_slots.note_leader(4, True, monotonic())
    front_end.move([slot_of(tag)], 3)
    if is_restarted:
        restart(front_end)
    if not is_primary:
        front_end.leaders = dict.fromkeys(front_end.groups, 2)
    assert scan_tag(shard, tag) == [tag]
    with redis.Redis(port=shard.port) as client:
        assert client.keys(tag + b"*").count(tag) == (0 if is_primary else 1)
        if is_primary:
            assert client.keys().count(tag) == 0, "the client may know all primaries"
        else:
            assert_refuses_to_count(client)


def test_keys_is_complete_for_a_client_that_certainly_lacks_a_primary(
    front_end: FakeFrontEnd, shard: FakeServer
) -> None:
    front_end.move(range(16384), 2)
    front_end.leaders[2] = 3
    with redis.Redis(port=shard.port) as client:
        assert len(client.keys()) == GROUPS


@pytest.mark.parametrize("asked", ["SLOTS", "SHARDS", "NODES", "INFO"])
def test_scan_covers_a_group_that_the_shard_was_listed_for_during_an_election(
    front_end: FakeFrontEnd, shard: FakeServer, asked: str
) -> None:
    front_end.leaders[4] = 0
    with redis.Redis(port=shard.port) as client:
        client.execute_command("CLUSTER", asked)
    front_end.leaders[4] = 2
    with redis.Redis(port=shard.port) as client:
        assert client.scan()[1] == keys_of([2, 6] if asked == "INFO" else OWN)
        assert len(client.keys()) == client.dbsize() == 2
        assert client.flushall()
    assert front_end.keyspaces[4].key_count == 1
