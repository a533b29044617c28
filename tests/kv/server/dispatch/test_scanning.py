from collections.abc import Iterator

import pytest
import redis

from rafter_kv.data.commands.scan_options import SCAN_COUNT_MAX
from rafter_kv.data.commands.scan_walks import ScanWalks
from rafter_kv.server.dispatch.scanning import GROUPS_A_CALL_MAX
from rafter_kv.slots import group_by_slot, slot_of
from tests.kv.fake_front_end import FakeFrontEnd, FakeServer, serving
from tests.support.raw_client import RawClient

GROUPS = 7
OWN = {2, 4, 6}
"""Groups of shard 0, which node 1 leads at first."""
KEYS = [b"key:%d" % number for number in range(200)]
_table = group_by_slot(GROUPS)


def keys_of(groups: set[int]) -> list[bytes]:
    return sorted(key for key in KEYS if _table[slot_of(key)] in groups)


def pages(client: redis.Redis, cursor: int = 0, count: int = 10) -> Iterator[list[bytes]]:
    while True:
        cursor, keys = client.scan(cursor, count=count)
        yield [key for key in keys if isinstance(key, bytes)]
        if not cursor:
            return


@pytest.fixture
def front_end() -> FakeFrontEnd:
    front_end = FakeFrontEnd(GROUPS)
    front_end.leaders = {group: 1 if group in OWN else 2 for group in front_end.groups}
    for key in KEYS:
        front_end.keyspaces[_table[slot_of(key)]].put(key, b"v")
    return front_end


@pytest.fixture
def shard(front_end: FakeFrontEnd) -> Iterator[FakeServer]:
    """The port of a shard that leads some of the groups."""
    front_end.answers_for_shard = True
    with serving(front_end) as server:
        yield server


def test_one_call_goes_from_group_to_group_until_it_has_count_keys(
    front_end: FakeFrontEnd,
) -> None:
    with serving(front_end) as server, redis.Redis(port=server.port) as client:
        for count in (3, 50, 150):
            *full, last = pages(client, count=count)
            assert len(full) == (len(KEYS) - 1) // count
            assert {len(keys) for keys in full} == {count}
            assert sorted(key for keys in (*full, last) for key in keys) == sorted(KEYS)
        assert client.scan(count=len(KEYS) + 1)[0] == 0
        assert client.scan(match="none", count=1000) == (0, [])


@pytest.mark.slow
def test_one_call_finds_no_more_than_a_group_may_look_at() -> None:
    front_end = FakeFrontEnd(2)
    for group, keyspace in front_end.keyspaces.items():
        for number in range(SCAN_COUNT_MAX - 1):
            keyspace.put(b"%d:%d" % (group, number), b"v")
    with serving(front_end) as server, redis.Redis(port=server.port) as client:
        assert len(client.scan(count=10 * SCAN_COUNT_MAX)[1]) == SCAN_COUNT_MAX


def test_one_call_visits_a_limited_number_of_empty_groups() -> None:
    front_end = FakeFrontEnd(GROUPS_A_CALL_MAX + 1)
    with serving(front_end) as server, redis.Redis(port=server.port) as client:
        assert [*pages(client)] == [[], []]
        assert len(front_end.submitted) == GROUPS_A_CALL_MAX + 1


def test_a_shard_scan_continues_after_a_leader_change(
    front_end: FakeFrontEnd, shard: FakeServer
) -> None:
    with redis.Redis(port=shard.port) as client:
        cursor, found = client.scan(count=5)
        assert cursor > 0
        front_end.leaders = {group: 2 if group in OWN else 1 for group in front_end.groups}
        found += [key for keys in pages(client, cursor) for key in keys]
        assert sorted(found) == keys_of(OWN)
        assert sorted(client.scan_iter()) == keys_of(OWN), "the client may not know of the change"


def test_an_unknown_shard_scan_continues_over_all_groups(
    front_end: FakeFrontEnd, shard: FakeServer
) -> None:
    with redis.Redis(port=shard.port) as client:
        cursor, found = client.scan(count=5)
        front_end.scan_walks = ScanWalks(GROUPS)
        found += [key for keys in pages(client, cursor) for key in keys]
        assert len(found) == len(set(found))
        assert set(found) == set(keys_of({*range(min(OWN), GROUPS + 1)}))


@pytest.mark.parametrize("cursor", [b"x", b"-1", b"", b"99999999999999999999", b"%d" % (7 << 34)])
def test_a_cursor_that_no_scan_returned_is_refused(cursor: bytes) -> None:
    with serving(FakeFrontEnd(GROUPS)) as server, RawClient(server.port) as client:
        assert client.command(b"SCAN", cursor) == b"-ERR invalid cursor\r\n"


@pytest.mark.parametrize("options", [b"COUNT", b"COUNT 0", b"SIZE 10"])
def test_wrong_options_are_refused_before_a_group_is_asked(options: bytes) -> None:
    front_end = FakeFrontEnd(GROUPS)
    with serving(front_end) as server, RawClient(server.port) as client:
        assert client.command(b"SCAN", b"0", *options.split()) == b"-ERR syntax error\r\n"
    assert front_end.submitted == []


def test_a_client_with_an_outdated_topology_still_scans_the_slots_it_expects(
    front_end: FakeFrontEnd, shard: FakeServer
) -> None:
    with redis.Redis(port=shard.port) as client:
        client.ping()
        shard.call(lambda: front_end.move([s for s, group in enumerate(_table) if group == 4], 1))
        assert sorted(client.scan_iter()) == keys_of(OWN)
        client.execute_command("CLUSTER", "SLOTS")
        assert sorted(client.scan_iter()) == keys_of(OWN - {4})


def test_a_group_with_several_ranges_is_counted_once(
    front_end: FakeFrontEnd, shard: FakeServer
) -> None:
    front_end.move([slot for slot, group in enumerate(_table) if group == 6], 2)
    with redis.Redis(port=shard.port) as client:
        assert sorted(client.keys()) == keys_of(OWN)
        assert client.dbsize() == len(keys_of(OWN))


@pytest.mark.parametrize("count", [10, 3000])
def test_pipelined_keys_see_the_writes_before_them_and_no_later_ones(count: int) -> None:
    front_end = FakeFrontEnd(1)
    for number in range(count):
        front_end.keyspaces[1].put(b"%d" % number, b"v")
    replies = b"*0\r\n*0\r\n+OK\r\n*1\r\n$1\r\na\r\n:1\r\n*0\r\n"
    with serving(front_end) as server, RawClient(server.port) as client:
        client.send(b"KEYS a\r\nkeys a\r\nSET a 1\r\nKEYS a\r\nDEL a\r\nKEYS a\r\n")
        assert client.exactly(len(replies)) == replies
