"""Commands that wait for keys, as their clients see them."""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
import redis

from rafter_core.sessions.completion import deliver
from rafter_kv.data.machine.batch_rules import TRANSACTION_WITHOUT_MEMORY
from rafter_kv.data.machine.steps import TOO_LATE
from rafter_kv.data.script_requests import OPEN
from rafter_kv.slot_table import MOVED
from rafter_kv.slots import slot_of
from rafterd.kv_service.router_errors import NO_LEADER, UNKNOWN_OUTCOME
from tests.kv.fake_front_end import FakeFrontEnd, FakeServer, serving
from tests.kv.server.transactions.kit import connected
from tests.support.raw_client import RawClient, request
from tests.support.waiting import wait_for

NOTHING = b"*-1\r\n"


@pytest.fixture
def server() -> Iterator[FakeServer]:
    with serving(FakeFrontEnd(8)) as running:
        yield running


def array(*items: bytes) -> bytes:
    return request(*items)


def wait_for_waiters(server: FakeServer, count: int) -> None:
    """Wait until so many commands wait for groups."""
    deadline = time.monotonic() + 10
    while len(server.front_end.key_waits.waiting) != count:
        assert time.monotonic() < deadline
        time.sleep(0.001)


def test_a_command_waits_until_its_key_has_an_element(server: FakeServer) -> None:
    with RawClient(server.port) as client, RawClient(server.port) as other:
        client.send(request(b"BLPOP", b"k", b"0"))
        wait_for_waiters(server, 1)
        assert other.command(b"RPUSH", b"k", b"one", b"two") == b":2\r\n"
        assert client.reply() == array(b"k", b"one")
        assert client.command(b"BRPOP", b"k", b"0") == array(b"k", b"two")
        assert other.command(b"EXISTS", b"k") == b":0\r\n"


def test_the_first_ready_key_wins_in_any_group(server: FakeServer) -> None:
    with RawClient(server.port) as client, RawClient(server.port) as other:
        keys = [b"k%d" % number for number in range(6)]
        client.send(request(b"BRPOP", *keys, b"0"))
        wait_for_waiters(server, len({server.front_end.group_of(key) for key in keys}))
        other.command(b"RPUSH", b"k4", b"four")
        assert client.reply() == array(b"k4", b"four")
        wait_for_waiters(server, 0)
        for key in keys[2:4]:
            other.command(b"RPUSH", key, key)
        assert client.command(b"BLPOP", *keys, b"0") == array(b"k2", b"k2")


def test_an_earlier_key_goes_first_although_its_group_answers_last(server: FakeServer) -> None:
    waits = server.front_end.key_waits
    with RawClient(server.port) as client, RawClient(server.port) as other:
        for key in (b"urgent", b"usual"):
            other.command(b"RPUSH", key, key)
        waits.silent = {server.front_end.group_of(b"urgent")}
        client.send(request(b"BLPOP", b"urgent", b"usual", b"0"))
        wait_for_waiters(server, 1)
        waits.silent = set()
        other.command(b"EXISTS", b"urgent")
        assert client.reply() == array(b"urgent", b"urgent")


def test_an_unresponsive_group_does_not_block_other_keys(server: FakeServer) -> None:
    waits = server.front_end.key_waits
    with RawClient(server.port) as client:
        client.command(b"RPUSH", b"usual", b"usual")
        waits.silent = {server.front_end.group_of(b"urgent")}
        client.send(request(b"BLPOP", b"urgent", b"usual", b"0"))
        wait_for_waiters(server, 1)
        server.call(waits.waiting[0][0].hurry)
        assert client.reply() == array(b"usual", b"usual")


def test_a_command_that_times_out_returns_null(server: FakeServer) -> None:
    with RawClient(server.port) as client:
        assert client.command(b"BLPOP", b"k", b"0.01") == NOTHING
        assert client.command(b"BLMOVE", b"{k}a", b"{k}b", b"LEFT", b"LEFT", b"0.01") == NOTHING
        assert client.command(b"BZPOPMIN", b"k", b"0.01") == NOTHING
        client.command(b"HELLO", b"3")
        assert client.command(b"BLPOP", b"k", b"0.01") == b"_\r\n"
    wait_for_waiters(server, 0)


def test_a_short_wait_sees_the_commands_before_it(server: FakeServer) -> None:
    with RawClient(server.port) as client:
        server.call(server.front_end.hold)
        client.send(request(b"RPUSH", b"k", b"v") + request(b"BLPOP", b"k", b"0.001"))
        deadline = time.monotonic() + 10
        while not server.front_end.pending_count:
            assert time.monotonic() < deadline
            time.sleep(0.001)
        time.sleep(0.01)  # longer than BLPOP may wait
        server.call(server.front_end.release)
        assert client.reply() == b":1\r\n"
        assert client.reply() == array(b"k", b"v")


def test_a_blocking_command_delays_later_commands_but_not_earlier_replies(
    server: FakeServer,
) -> None:
    with RawClient(server.port) as client, RawClient(server.port) as other:
        client.send(
            request(b"SET", b"a", b"1") + request(b"BLPOP", b"k", b"0") + request(b"GET", b"a")
        )
        assert client.reply() == b"+OK\r\n"
        client.send(request(b"PING"))
        other.command(b"SET", b"a", b"2")
        other.command(b"RPUSH", b"k", b"v")
        assert client.reply() == array(b"k", b"v")
        assert client.reply() == b"$1\r\n2\r\n"
        assert client.reply() == b"+PONG\r\n"


def test_a_disconnected_client_consumes_no_element(server: FakeServer) -> None:
    with RawClient(server.port) as other:
        for ends_in_order in (True, False):
            with RawClient(server.port) as client:
                client.send(request(b"BLPOP", b"k", b"0"))
                wait_for_waiters(server, 1)
                if ends_in_order:
                    client.socket.shutdown(1)
                    assert client.rest() == b""
            wait_for_waiters(server, 0)
        other.command(b"RPUSH", b"k", b"v")
        assert other.command(b"LLEN", b"k") == b":1\r\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "pushes"),
    [
        ([b"BLPOP", b"k", b"0"], [[b"RPUSH", b"k", b"a", b"b", b"c"]]),
        ([b"BRPOP", b"k", b"0"], [[b"RPUSH", b"k", b"a", b"b", b"c"]]),
        ([b"BLMPOP", b"0", b"1", b"k", b"LEFT", b"COUNT", b"2"], [[b"RPUSH", b"k", b"a", b"b"]]),
        ([b"BLMPOP", b"0", b"1", b"k", b"RIGHT", b"COUNT", b"2"], [[b"RPUSH", b"k", b"a", b"b"]]),
        ([b"BZPOPMIN", b"k", b"0"], [[b"ZADD", b"k", b"1.5", b"a", b"2", b"b"]]),
        ([b"BZMPOP", b"0", b"1", b"k", b"MAX", b"COUNT", b"2"], [[b"ZADD", b"k", b"1", b"a"]]),
    ],
)
def test_an_element_popped_for_a_disconnected_client_is_put_back(
    server: FakeServer, command: list[bytes], pushes: list[list[bytes]]
) -> None:
    with RawClient(server.port) as other:
        other.command(b"RPUSH", b"same", b"x")
        for push in pushes:
            other.command(*push)
        read = (b"LRANGE" if b"PUSH" in pushes[0][0] else b"ZRANGE", b"k", b"0", b"-1")
        before = other.command(*read)
        server.call(server.front_end.hold)
        with RawClient(server.port) as client:
            client.send(request(*command))
            deadline = time.monotonic() + 10
            while not server.front_end.pending_count:
                assert time.monotonic() < deadline
                time.sleep(0.001)
        while server.front_end.clients.connections.__len__() > 1:
            assert time.monotonic() < deadline
            time.sleep(0.001)
        server.call(server.front_end.release)
        other.command(b"PING")
        for _ in range(100):
            after = other.command(*read)
            if after == before:
                break
        assert after == before


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "error"),
    [
        (b"BLPOP k x", b"timeout is not a float or out of range"),
        (b"BLPOP k -1", b"timeout is negative"),
        (b"BLPOP k 1e300", b"timeout is out of range"),
        (b"BLMPOP 0 0 k LEFT", b"numkeys should be greater than 0"),
        (b"BLMPOP 0 1 k UP", b"syntax error"),
        (b"BLMOVE k k LEFT UP 0", b"syntax error"),
        (b"BZMPOP 0 1 k LEFT", b"syntax error"),
    ],
)
def test_a_wrong_command_does_not_wait(server: FakeServer, command: bytes, error: bytes) -> None:
    with RawClient(server.port) as client:
        assert client.command(*command.split()).partition(b" ")[2] == error + b"\r\n"


@pytest.mark.parametrize(
    ("command", "count", "key", "reply"),
    [
        (b"BRPOPLPUSH a b 0", 1, b"a", b"$3\r\njob\r\n"),
        (b"BLMPOP 0 2 a b LEFT", 2, b"b", b"*2\r\n$1\r\nb\r\n*1\r\n$3\r\njob\r\n"),
    ],
)
def test_a_command_waits_for_keys_of_several_groups(
    server: FakeServer, command: bytes, count: int, key: bytes, reply: bytes
) -> None:
    with RawClient(server.port) as client, RawClient(server.port) as other:
        client.send(request(*command.split()))
        wait_for_waiters(server, count)
        assert other.command(b"RPUSH", key, b"job") == b":1\r\n"
        assert client.reply() == reply


def test_a_key_of_another_type_is_an_error(server: FakeServer) -> None:
    with RawClient(server.port) as client:
        client.command(b"SET", b"k", b"v")
        assert client.command(b"BLPOP", b"k", b"0").startswith(b"-WRONGTYPE ")


def test_a_client_is_unblocked_by_another(server: FakeServer) -> None:
    with RawClient(server.port) as client, RawClient(server.port) as other:
        number = client.command(b"CLIENT", b"ID").strip(b":\r\n")
        assert other.command(b"CLIENT", b"UNBLOCK", number) == b":0\r\n"
        for reason, reply in ((b"TIMEOUT", NOTHING), (b"ERROR", b"-UNBLOCKED client unblocked ")):
            client.send(request(b"BLPOP", b"k", b"0"))
            wait_for_waiters(server, 1)
            assert b"flags=b" in other.command(b"CLIENT", b"LIST", b"ID", number)
            assert other.command(b"CLIENT", b"UNBLOCK", number, reason) == b":1\r\n"
            assert client.reply().startswith(reply)
        assert other.command(b"CLIENT", b"UNBLOCK", b"x").startswith(b"-ERR value is not an int")
        assert other.command(b"CLIENT", b"UNBLOCK", number, b"x").startswith(b"-ERR CLIENT UNBLOCK")


@pytest.mark.slow
@pytest.mark.parametrize("groups", [1, 8])
def test_streams_in_several_groups_are_read_as_one(groups: int) -> None:
    names = [b"s%d" % number for number in range(5)]
    with (
        serving(FakeFrontEnd(groups)) as server,
        redis.Redis(port=server.port, protocol=2) as client,
        redis.Redis(port=server.port, protocol=2) as other,
        ThreadPoolExecutor() as threads,
    ):
        count = len({server.front_end.group_of(name) for name in names})
        other.xadd(names[3], {"a": 1}, id="1-0")
        other.xadd(names[1], {"a": 2}, id="2-0")
        read: Any = client.xread(dict.fromkeys(names, "0"), block=0)
        assert read == [[names[1], [(b"2-0", {b"a": b"2"})]], [names[3], [(b"1-0", {b"a": b"1"})]]]

        answer = threads.submit(client.xread, dict.fromkeys(names, "$"), block=0)
        wait_for_waiters(server, count)
        other.xadd(names[4], {"a": 3}, id="3-0")
        assert answer.result(10) == [[names[4], [(b"3-0", {b"a": b"3"})]]]
        assert client.xread({names[0]: "0", names[1]: "2-0"}, block=10) == []

        for name in names:
            other.xgroup_create(name, "g", id="$", mkstream=True)
        answer = threads.submit(client.xreadgroup, "g", "c", dict.fromkeys(names, ">"), 1, block=0)
        wait_for_waiters(server, count)
        other.xadd(names[0], {"a": 4}, id="4-0")
        assert answer.result(10) == [[names[0], [(b"4-0", {b"a": b"4"})]]]
        assert [other.xpending(name, "g")["pending"] for name in names] == [1, 0, 0, 0, 0]
        wait_for_waiters(server, 0)


def test_an_error_of_one_group_loses_no_entry_of_another(server: FakeServer) -> None:
    with redis.Redis(port=server.port, protocol=2) as client:
        client.xgroup_create("a", "g", mkstream=True)
        client.xadd("a", {"f": 1}, id="1-0")
        of_a = server.front_end.group_of(b"a")
        other = next(name for name in "bcdef" if server.front_end.group_of(name.encode()) != of_a)
        streams = {"a": ">", other: ">"}
        with pytest.raises(redis.ResponseError, match="NOGROUP"):
            client.xreadgroup("g", "c", streams, block=0)
        assert client.xpending("a", "g")["pending"] == 0


@pytest.mark.slow
def test_a_reader_waits_for_thousands_of_streams(server: FakeServer) -> None:
    keys = [b"s%d" % number for number in range(8200)]
    with RawClient(server.port) as client:
        assert (
            client.command(b"XREAD", b"BLOCK", b"1", b"STREAMS", *keys, *[b"$"] * 8200) == NOTHING
        )


@pytest.mark.slow
@pytest.mark.parametrize("groups", [1, 2], ids=["split", "merge"])
@pytest.mark.parametrize(
    ("waiting", "feeding"),
    [
        (b"BLPOP a b 0", b"RPUSH b item"),
        (b"BLMPOP 0 2 a b LEFT", b"RPUSH b item"),
        (b"BLMOVE b a LEFT LEFT 0", b"RPUSH b item"),
        (b"BLMOVE a b LEFT LEFT 0", b"RPUSH a item"),
        (b"XREAD BLOCK 0 STREAMS a b $ $", b"XADD b * item 1"),
        (b"XREADGROUP GROUP g c BLOCK 0 STREAMS a b > >", b"XADD b * item 1"),
    ],
)
def test_a_blocked_command_follows_its_keys(groups: int, waiting: bytes, feeding: bytes) -> None:
    front_end = FakeFrontEnd(groups)

    def move_and_feed() -> None:
        front_end.move([slot_of(b"b")], 2)
        command = feeding.split()
        front_end.execute(front_end.group_of(command[1]), command, 5)
        front_end.key_waits.poll()

    with serving(front_end) as server, RawClient(server.port) as client:
        for key in (b"a", b"b") if b"STREAMS" in waiting else ():
            client.command(b"XADD", key, b"1-1", b"old", b"1")
            client.command(b"XGROUP", b"CREATE", key, b"g", b"$")
        client.send(request(*waiting.split()))
        wait_for_waiters(server, 1 if b"BLMOVE" in waiting else groups)
        server.call(move_and_feed)
        reply = client.reply()
        assert (reply.count(b"item"), reply.count(b"old")) == (1, 0)
        assert not front_end.key_waits.waiting
        if b"BLMOVE" in waiting:
            assert client.command(b"LLEN", waiting.split()[2]) == b":1\r\n"


@pytest.mark.parametrize("is_expired", [False, True])
@pytest.mark.parametrize("moved", [b"k", b"other"])
def test_a_try_that_a_migration_refuses_is_repeated(
    server: FakeServer, moved: bytes, is_expired: bool
) -> None:
    front_end = server.front_end
    with RawClient(server.port) as client:
        client.command(b"RPUSH", b"k", b"one")
        server.call(front_end.hold)
        client.send(request(b"BLPOP", b"k", b"0"))
        wait_for(lambda: front_end.pending_count == 1)
        if is_expired:
            connection: Any = next(iter(front_end.clients.connections.values()))
            server.call(connection.blocked.expire)
        server.call(lambda: front_end.move([slot_of(moved)], 9))
        server.call(front_end.release)
        assert client.reply() == array(b"k", b"one")


@pytest.mark.parametrize("error", [NO_LEADER, TOO_LATE])
def test_a_command_outwaits_an_election_and_a_lock(server: FakeServer, error: str) -> None:
    front_end = server.front_end
    with RawClient(server.port) as client:
        client.command(b"RPUSH", b"k", b"one")
        server.call(front_end.hold)
        client.send(request(b"BLPOP", b"k", b"0"))
        wait_for(lambda: front_end.pending_count == 1)
        server.call(lambda: deliver([front_end._pending.pop()[3]], [0], [error]))
        server.call(front_end.release)
        assert client.reply() == array(b"k", b"one")


@pytest.fixture
def worker(server: FakeServer) -> Iterator[RawClient]:
    """A client whose last blocking command has found data. The list `k` has a, b and c."""
    with RawClient(server.port) as client:
        client.command(b"RPUSH", b"k", b"first", b"a", b"b", b"c")
        assert client.command(b"BLPOP", b"k", b"0") == array(b"k", b"first")
        yield client


def send_held(server: FakeServer, client: RawClient, lines: bytes) -> int:
    """Send a pipeline whose results wait for `release`; return how many commands are submitted."""
    server.call(server.front_end.hold)
    client.send(b"".join(request(*line.split()) for line in lines.split(b"; ")))
    wait_for(lambda: server.front_end.pending_count)
    return server.call(lambda: server.front_end.pending_count)


@pytest.mark.slow
@pytest.mark.parametrize(
    "last",
    [b"GET other", b"PING", b"RAFTER.WRITER k x", b"BLPOP k x", b"LLEN", b"XREAD STREAMS k 0"],
)
def test_a_chain_has_only_valid_client_commands_of_its_group(
    server: FakeServer, worker: RawClient, last: bytes
) -> None:
    assert send_held(server, worker, b"BLPOP k 0; llen k; " + last + b"; LLEN k") == 3
    server.call(server.front_end.release)
    replies = [worker.reply() for _ in range(4)]
    assert (replies[0], replies[1], replies[3]) == (array(b"k", b"a"), b":2\r\n", b":2\r\n")


def test_all_pops_of_a_chain_are_put_back_for_a_disconnected_client(
    server: FakeServer, worker: RawClient
) -> None:
    assert send_held(server, worker, b"; ".join([b"BLPOP k 0"] * 5)) == 6
    worker.socket.close()
    wait_for(lambda: not server.front_end.clients.connections)
    server.call(server.front_end.release)
    with RawClient(server.port) as other:
        wait_for(lambda: other.command(b"LRANGE", b"k", b"0", b"-1") == array(b"a", b"b", b"c"))


@pytest.mark.parametrize("error", [TRANSACTION_WITHOUT_MEMORY, MOVED, NO_LEADER, UNKNOWN_OUTCOME])
def test_a_chain_is_repeated_only_if_it_was_not_executed(
    server: FakeServer, worker: RawClient, error: str
) -> None:
    front_end = server.front_end

    def fail() -> None:
        pending, front_end._pending = front_end._pending, []
        deliver([each[3] for each in pending], [each[4] for each in pending], [error] * 3)
        front_end.release()

    assert send_held(server, worker, b"BLPOP k 0; RPUSH k d") == 3
    server.call(fail)
    replies = [worker.reply(), worker.reply()]
    if error is UNKNOWN_OUTCOME:
        assert replies == [error.encode() + b"\r\n"] * 2
    else:
        assert replies == [array(b"k", b"a"), b":3\r\n"]


def test_flushes_of_the_only_group_are_pipelined() -> None:
    with serving(FakeFrontEnd(1)) as server, RawClient(server.port) as client:
        assert send_held(server, client, b"SET a 1; SWAPDB 0 1; SET b 1; FLUSHDB; DBSIZE") == 5
        server.call(server.front_end.release)
        assert [client.reply() for _ in range(5)] == [b"+OK\r\n"] * 4 + [b":0\r\n"]


def test_a_later_key_is_popped_only_while_the_earlier_ones_are_locked() -> None:
    with connected() as client:
        client.pipeline("RPUSH a urgent", "RPUSH b later")
        assert client.run("BLPOP a b c 0") == [b"a", b"urgent"]
        assert not client.requests(OPEN)
        assert client.run("BLPOP a b c 0") == [b"b", b"later"]
        locked = {group for group, _ in client.requests(OPEN)}
        assert locked == {client.front.group_of(b"a"), client.front.group_of(b"b")}
