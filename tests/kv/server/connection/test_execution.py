"""EXEC over groups that the test sees. Replies that are Redis's own: test_against_redis.py."""

import time
from collections.abc import Iterator

import pytest

from rafter_kv.data.machine.steps import TOGETHER
from rafter_kv.resp.request_encoding import pack_command
from rafter_kv.server.dispatch.splitter import LONG_PART_ARGUMENTS_MAX
from tests.kv.fake_front_end import FakeFrontEnd, FakeServer, serving
from tests.kv.fake_lanes import FakeLanes
from tests.support.raw_client import RawClient, execute, request


@pytest.fixture(params=[1, 4])
def server(request: pytest.FixtureRequest) -> Iterator[FakeServer]:
    """One group, and several of which transactions use one."""
    with serving(FakeFrontEnd(request.param)) as running:
        yield running


def test_the_commands_of_one_group_are_one_unit(server: FakeServer) -> None:
    with RawClient(server.port) as client:
        assert execute(client, b"SET a 1", b"PING", b"GET a", b"DEL a {a}b") == (
            b"*4\r\n+OK\r\n+PONG\r\n$1\r\n1\r\n:1\r\n"
        )
        assert execute(client, b"GET a", b"EXISTS a") == b"*2\r\n$-1\r\n:0\r\n"
    front_end = server.front_end
    (writing, reading) = [commands for _, commands in front_end.together]
    assert writing == [[TOGETHER], [b"SET", b"a", b"1"], [b"GET", b"a"], [b"DEL", b"a", b"{a}b"]]
    assert reading == [[TOGETHER], [b"GET", b"a"], [b"EXISTS", b"a"]]
    assert [is_write for _, _, is_write in front_end.submitted] == [True] * 4 + [False] * 3


@pytest.mark.slow
def test_large_commands_are_divided_and_executed_with_the_others(server: FakeServer) -> None:
    count = 2 * LONG_PART_ARGUMENTS_MAX
    large = pack_command([b"SADD", b"a", *(b"%d" % number for number in range(count))]).rstrip()
    with RawClient(server.port) as client:
        assert execute(client, b"SADD a x", large, b"SCARD a", b"PING") == (
            b"*4\r\n:1\r\n:%d\r\n:%d\r\n+PONG\r\n" % (count, count + 1)
        )
        assert client.command(b"SCARD", b"a") == b":%d\r\n" % (count + 1)
    ((_, unit),) = server.front_end.together
    assert len(unit) > 5


def test_a_large_command_of_one_key_is_not_split_as_if_it_named_many(server: FakeServer) -> None:
    fields = b" ".join(b"f%d v" % number for number in range(200))
    with RawClient(server.port) as client:
        assert execute(client, b"XADD a 1-1 " + fields, b"XLEN a") == b"*2\r\n$3\r\n1-1\r\n:1\r\n"


def test_replica_local_queries_run_after_the_transaction(
    server: FakeServer,
) -> None:
    with RawClient(server.port) as client:
        client.command(b"SELECT", b"2")
        reply = execute(client, b"SET a 1", b"MEMORY USAGE a", b"GET a")
        size = client.command(b"MEMORY", b"USAGE", b"a")
        assert reply == b"*3\r\n+OK\r\n" + size + b"$1\r\n1\r\n"
    ((_, unit),) = server.front_end.together
    assert len(unit) == 3


def test_select_applies_to_the_rest_of_the_transaction_and_afterwards(server: FakeServer) -> None:
    with RawClient(server.port) as client:
        replies = execute(client, b"SET a 0", b"SELECT 3", b"SET a 3", b"SELECT x", b"GET a")
        assert replies.startswith(b"*5\r\n+OK\r\n+OK\r\n+OK\r\n-ERR ")
        assert replies.endswith(b"$1\r\n3\r\n")
        assert client.command(b"GET", b"a") == b"$1\r\n3\r\n"
        client.command(b"SELECT", b"0")
        assert client.command(b"GET", b"a") == b"$1\r\n0\r\n"


def test_a_transaction_that_is_refused_leaves_the_connection_as_it_was(server: FakeServer) -> None:
    with RawClient(server.port) as client, RawClient(server.port) as other:
        client.command(b"WATCH", b"a")
        other.command(b"SET", b"a", b"1")
        assert execute(client, b"SELECT 3", b"CLIENT SETNAME x", b"GET {a}") == b"*-1\r\n"
        assert client.command(b"GET", b"a") == b"$1\r\n1\r\n"
        assert client.command(b"CLIENT", b"GETNAME") == b"$-1\r\n"


def test_commands_after_exec_use_the_state_that_it_has_set(server: FakeServer) -> None:
    for between in (b"", b"GET a\r\n"):
        with RawClient(server.port) as client:
            client.send(b"MULTI\r\n" + between + b"HELLO 3\r\nGET a\r\nEXEC\r\nGET a\r\nGET a\r\n")
            replies = [client.line() for _ in range(3 + bool(between))]
            assert replies == [b"+OK\r\n", *[b"+QUEUED\r\n"] * (2 + bool(between))]
            count = 2 + bool(between)
            assert client.line() == b"*%d\r\n" % count
            if between:
                assert client.reply() == b"$-1\r\n"
            assert client.reply().startswith(b"%7\r\n")
            assert [client.reply() for _ in range(3)] == [b"_\r\n"] * 3


def test_subscriptions_made_in_a_transaction_hear_messages(server: FakeServer) -> None:
    with RawClient(server.port) as client, RawClient(server.port) as other:
        client.command(b"HELLO", b"3")
        client.send(b"MULTI\r\nSUBSCRIBE c\r\nEXEC\r\n")
        assert [client.line() for _ in range(3)] == [b"+OK\r\n", b"+QUEUED\r\n", b"*1\r\n"]
        assert client.reply() == b">3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n"
        assert execute(other, b"PUBLISH c hello", b"SET a 1") == b"*2\r\n:1\r\n+OK\r\n"
        assert client.reply() == b">3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$5\r\nhello\r\n"


def test_keys_are_listed_and_scanned_with_the_first_answer() -> None:
    with serving(FakeFrontEnd(1)) as server, RawClient(server.port) as client:
        client.command(b"MSET", *[b"%d" % (number // 2) for number in range(100)])
        reply = execute(client, b"KEYS *", b"SCAN 0 COUNT 1000", b"SCAN 0 COUNT 10", b"DBSIZE")
        assert reply.startswith(b"*4\r\n*50\r\n")
        assert b"*2\r\n$1\r\n0\r\n*50\r\n" in reply
        assert reply.endswith(b":50\r\n")


def test_a_transaction_of_several_groups_is_executed_in_its_order() -> None:
    with serving(FakeFrontEnd(4)) as server, RawClient(server.port) as client:
        client.send(request(b"SET", b"a", b"1"))
        commands = (b"INCR a", b"SET b 1", b"MGET a b c", b"PUBLISH c x", b"DEL a b", b"DBSIZE")
        reply = b"*6\r\n:2\r\n+OK\r\n*3\r\n$1\r\n2\r\n$1\r\n1\r\n$-1\r\n:0\r\n:2\r\n:0\r\n"
        client.send(b"".join(request(*words.split()) for words in (b"MULTI", *commands, b"EXEC")))
        assert [client.reply() for _ in range(9)] == [b"+OK\r\n"] * 2 + [b"+QUEUED\r\n"] * 6 + [
            reply
        ]
        lanes = server.front_end.lanes
        assert isinstance(lanes, FakeLanes)
        assert not any(lanes.transactions.values())


def test_commands_of_several_groups_see_what_others_of_the_transaction_have_done() -> None:
    with serving(FakeFrontEnd(4)) as _, RawClient(_.port) as client:
        commands = (b"SET a 1", b"RENAME a b", b"INCR b", b"BLPOP a b 0", b"MSET a 3 c 4", b"GET a")
        wrong_type = b"-WRONGTYPE Operation against a key holding the wrong kind of value\r\n"
        reply = b"*6\r\n+OK\r\n+OK\r\n:2\r\n" + wrong_type + b"+OK\r\n$1\r\n3\r\n"
        assert execute(client, *commands) == reply
        assert execute(client, b"RENAME a c", b"DBSIZE", b"KEYS a") == b"*3\r\n+OK\r\n:2\r\n*0\r\n"
        page = b"*2\r\n$1\r\n0\r\n*1\r\n$1\r\na\r\n"
        assert execute(client, b"RENAME c a", b"SCAN 0 MATCH [ac]") == b"*2\r\n+OK\r\n" + page


@pytest.mark.parametrize("keys", [b"0", b"1 a", b"2 a b"])
def test_a_script_of_several_groups_sees_what_was_sent_before_it(keys: bytes) -> None:
    with serving(FakeFrontEnd(4)) as server, RawClient(server.port) as client:
        front_end = server.front_end
        server.call(front_end.hold)
        client.send(b"SET a 1\r\nEVAL \"return redis.call('GET', 'a')\" " + keys + b"\r\n")
        time.sleep(0.1)
        server.call(front_end.release)
        assert client.reply() == b"+OK\r\n"
        assert client.reply() == b"$1\r\n1\r\n"


def test_commands_of_a_transaction_are_counted(server: FakeServer) -> None:
    with RawClient(server.port) as client:
        execute(client, b"SET a x", b"INCR a", b"PING")
        client.command(b"PING")
    statistics = server.front_end.clients.statistics
    calls = {name: count.calls for name, count in statistics.commands.items()}
    assert calls == {b"MULTI": 1, b"SET": 1, b"INCR": 1, b"PING": 2, b"EXEC": 1}
    assert statistics.commands[b"INCR"].failed == 1
    assert statistics.errors == {"ERR": 1}


def test_keys_read_in_a_transaction_are_tracked(server: FakeServer) -> None:
    with RawClient(server.port) as client, RawClient(server.port) as other:
        client.command(b"HELLO", b"3")
        client.command(b"CLIENT", b"TRACKING", b"on", b"OPTIN")
        for is_told in (True, False):
            if is_told:
                client.command(b"CLIENT", b"CACHING", b"yes")
            assert execute(client, b"GET a", b"GET {a}b") == b"*2\r\n_\r\n_\r\n"
            other.command(b"MSET", b"a", b"1", b"{a}b", b"1")
            if is_told:
                keys = {client.reply(), client.reply()}
                assert keys == {
                    b">2\r\n$10\r\ninvalidate\r\n*1\r\n$%d\r\n%b\r\n" % (len(key), key)
                    for key in (b"a", b"{a}b")
                }
                other.command(b"DEL", b"a", b"{a}b")
        assert client.command(b"PING") == b"+PONG\r\n"


def test_messages_of_scripts_and_of_publish_keep_their_order(server: FakeServer) -> None:
    script = b"EVAL redis.call(ARGV[1],ARGV[2],ARGV[3]) 1 key%d PUBLISH c %d"
    commands = b"PUBLISH c 0", script % (1, 1), b"PUBLISH c 2", script % (3, 3), b"PUBLISH c 4"
    with RawClient(server.port) as client, RawClient(server.port) as listener:
        listener.command(b"SUBSCRIBE", b"c")
        assert execute(client, *commands) == b"*5\r\n:1\r\n$-1\r\n:1\r\n$-1\r\n:1\r\n"
        client.command(b"PUBLISH", b"c", b"5")
        assert b"".join(listener.reply().split()[-1] for _ in range(6)) == b"012345"
