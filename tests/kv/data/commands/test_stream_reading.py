"""XREAD and XREADGROUP with BLOCK. Without it, `test_streams.py` and `test_stream_groups.py`."""

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from rafter_kv.data.commands.stream_reading import ReadRequest, find_keys
from rafter_kv.results import CommandError
from tests.kv.fake_front_end import FakeFrontEnd, FakeServer, serving
from tests.support.raw_client import RawClient, request
from tests.support.redis_server import running_redis_port
from tests.support.tools import need_tool

NOTHING = b"*-1\r\n"


@pytest.fixture
def server() -> Iterator[FakeServer]:
    with serving(FakeFrontEnd(8)) as running:
        yield running


def wait_for_waiters(server: FakeServer, count: int) -> None:
    deadline = time.monotonic() + 10
    while len(server.front_end.key_waits.waiting) != count:
        assert time.monotonic() < deadline
        time.sleep(0.001)


def reply_of(key: bytes, entry_id: bytes) -> bytes:
    """Return the reply with one entry, whose one field is `f` with the value `v`."""
    entry = b"*2\r\n$%d\r\n%b\r\n*2\r\n$1\r\nf\r\n$1\r\nv\r\n" % (len(entry_id), entry_id)
    return b"*1\r\n*2\r\n$%d\r\n%b\r\n*1\r\n%b" % (len(key), key, entry)


def add(client: RawClient, key: bytes, entry_id: bytes) -> None:
    assert client.command(b"XADD", key, entry_id, b"f", b"v").startswith(b"$")


def test_plus_reads_the_last_entry_as_in_current_redis(server: FakeServer, tmp_path: Path) -> None:
    reads = (b"XREAD STREAMS a +", b"XREAD COUNT 5 BLOCK 1 STREAMS a b + +")
    with (
        running_redis_port(tmp_path, program=need_tool("redis-server")) as port,
        RawClient(port) as theirs,
        RawClient(server.port) as ours,
    ):
        for write in b"PING,XADD a 1 f v,XADD a 2 f v,XADD b 0-1 f v,XDEL a 2,XDEL a 1".split(b","):
            for line in (write, *reads):
                assert ours.command(*line.split()) == theirs.command(*line.split()), (write, line)


def test_plus_waits_for_the_first_entry_of_an_empty_stream(server: FakeServer) -> None:
    with RawClient(server.port) as reader, RawClient(server.port) as writer:
        reader.send(b"XREAD BLOCK 0 STREAMS a +\r\n")
        wait_for_waiters(server, 1)
        writer.command(b"XADD", b"a", b"7", b"f", b"v")
        assert b"7-0" in reader.reply()


def test_the_read_options_of_redis_7_4_need_level_2(server: FakeServer) -> None:
    server.front_end.feature_level, server.front_end.older_nodes = 1, [2]
    with RawClient(server.port) as client:
        for line in (b"XREAD STREAMS a +", b"HSCAN h 0 NOVALUES"):
            assert b"needs feature level 2" in client.command(*line.split())
        for line in (b"XREAD STREAMS + 0", b"HSCAN h 0 MATCH NOVALUES"):
            assert client.command(*line.split()).startswith(b"*")


@pytest.mark.parametrize("database", [b"0", b"3"])
@pytest.mark.parametrize("is_there", [True, False])
def test_all_blocked_readers_get_new_entries(
    server: FakeServer, is_there: bool, database: bytes
) -> None:
    """`$` means the last entry of that moment, or none where there is no stream."""
    with RawClient(server.port) as a, RawClient(server.port) as b, RawClient(server.port) as other:
        for client in (a, b, other):
            client.command(b"SELECT", database)
        if is_there:
            add(other, b"{k}1", b"1-1")
        a.send(request(b"XREAD", b"BLOCK", b"0", b"STREAMS", b"{k}1", b"{k}2", b"$", b"$"))
        b.send(request(b"XREAD", b"BLOCK", b"9999", b"STREAMS", b"{k}1", b"$"))
        wait_for_waiters(server, 2)
        add(other, b"{k}3", b"9-9")
        add(other, b"{k}1", b"2-2")
        assert a.reply() == b.reply() == reply_of(b"{k}1", b"2-2")
        wait_for_waiters(server, 0)


def test_an_entry_is_given_to_one_consumer_of_those_that_wait(server: FakeServer) -> None:
    with RawClient(server.port) as a, RawClient(server.port) as b, RawClient(server.port) as other:
        other.command(b"XGROUP", b"CREATE", b"k", b"g", b"$", b"MKSTREAM")
        for name, client in ((b"a", a), (b"b", b)):
            client.send(request(*(b"XREADGROUP GROUP g %b BLOCK 0 STREAMS k >" % name).split()))
            wait_for_waiters(server, 1 if name == b"a" else 2)
        add(other, b"k", b"1-1")
        assert a.reply() == reply_of(b"k", b"1-1")
        wait_for_waiters(server, 1)
        add(other, b"k", b"1-2")
        assert b.reply() == reply_of(b"k", b"1-2")


def test_existing_entries_are_returned_at_once_and_a_timeout_returns_nothing(
    server: FakeServer,
) -> None:
    with RawClient(server.port) as client:
        add(client, b"k", b"1-1")
        read = [b"XREAD", b"BLOCK", b"10", b"STREAMS", b"k"]
        assert client.command(*read, b"0") == reply_of(b"k", b"1-1")
        assert client.command(*read, b"$") == NOTHING
        assert client.command(b"XREAD", b"STREAMS", b"k", b"$") == NOTHING
        wait_for_waiters(server, 0)


@pytest.mark.parametrize(
    ("command", "error"),
    [
        (b"XREAD BLOCK x STREAMS k 0", b"timeout is not an integer or out of range"),
        (b"XREAD BLOCK -1 STREAMS k 0", b"timeout is negative"),
        (b"XREAD BLOCK 0 STREAMS k x", b"Invalid stream ID specified as stream command argument"),
        (
            b"XREAD BLOCK 0 STREAMS text $",
            b"Operation against a key holding the wrong kind of value",
        ),
        (
            b"XREADGROUP GROUP g c BLOCK 0 STREAMS k >",
            b"No such key 'k' or consumer group 'g' in XREADGROUP with GROUP option",
        ),
    ],
)
def test_a_wrong_command_does_not_wait(server: FakeServer, command: bytes, error: bytes) -> None:
    with RawClient(server.port) as client:
        client.command(b"SET", b"text", b"v")
        assert client.command(*command.split()).partition(b" ")[2] == error + b"\r\n"


@pytest.mark.parametrize(
    ("command", "positions"),
    [
        (b"XREAD STREAMS a b 0 0", [2, 3]),
        (b"XREAD COUNT streams STREAMS a 0", [4]),
        (b"XREADGROUP GROUP streams streams NOACK streams a >", [6]),
        (b"XREAD STREAMS a b 0", []),
        (b"XREAD FOO STREAMS a 0", []),
        (b"XREAD COUNT", []),
    ],
)
def test_keys_follow_the_word_streams(command: bytes, positions: list[int]) -> None:
    assert list(find_keys(command.split())) == positions


def test_a_request_says_how_long_to_wait() -> None:
    request = ReadRequest(b"XREADGROUP GROUP g c COUNT 5 BLOCK 70 NOACK STREAMS a b > 0".split())
    assert (request.block_ms, request.count, request.is_noack) == (70, 5, True)
    assert (list(request.keys), list(request.ids)) == ([b"a", b"b"], [b">", b"0"])
    with pytest.raises(CommandError, match="syntax error"):
        ReadRequest(b"XREAD COUNT 5 BLOCK 5".split())
