"""Which transactions travel among other commands. Their replies: test_transactions.py, in
tests/cluster, and test_against_redis.py."""

from collections.abc import Iterator

import pytest

from rafter_kv.data.machine.steps import TRANSACTION, TRANSACTION_COMMANDS_MAX
from tests.kv.fake_front_end import FakeFrontEnd, FakeServer, serving
from tests.support.raw_client import RawClient, execute


@pytest.fixture
def server() -> Iterator[FakeServer]:
    with serving(FakeFrontEnd(4)) as running:
        yield running


def test_small_transactions_of_one_group_are_batched_with_other_commands(
    server: FakeServer,
) -> None:
    with RawClient(server.port) as client:
        assert execute(client, b"SET a 1", b"HSET a f v", b"get a", b"DEL a") == (
            b"*4\r\n+OK\r\n-WRONGTYPE Operation against a key holding the wrong kind of value\r\n"
            b"$1\r\n1\r\n:1\r\n"
        )
    assert not server.front_end.together
    header, *commands = server.front_end.submitted
    assert header[1:] == ([TRANSACTION, b"4"], True)
    assert [(command[0], is_write) for _, command, is_write in commands] == [
        (b"SET", True), (b"HSET", True), (b"GET", True), (b"DEL", True),
    ]  # fmt: skip


def test_small_transactions_use_the_selected_database(server: FakeServer) -> None:
    with RawClient(server.port) as client:
        client.command(b"SELECT", b"3")
        assert execute(client, b"INCR a", b"EXPIRE a 100") == b"*2\r\n:1\r\n:1\r\n"
        assert client.command(b"GET", b"a") == b"$1\r\n1\r\n"
        client.command(b"SELECT", b"0")
        assert client.command(b"GET", b"a") == b"$-1\r\n"
    assert server.front_end.submitted[0][1] == [TRANSACTION, b"2"]


@pytest.mark.parametrize(
    "commands",
    [
        (b"GET a", b"STRLEN a"),  # it need not be in the log
        (b"SET a 1", b"SRANDMEMBER s{a}"),  # replicas would choose differently
        (b"SET a 1", b"PING"),
        (b"DEL a", b"DEL a {a}b"),
        (b"SET a 1", b"SET b 1"),  # in two groups
        (b"INCR a",) * (TRANSACTION_COMMANDS_MAX + 1),
        (b"SET a " + b"x" * 40_000,),
    ],
)
def test_other_transactions_are_not_batched(
    server: FakeServer, commands: tuple[bytes, ...]
) -> None:
    with RawClient(server.port) as client:
        assert execute(client, *commands).startswith(b"*%d\r\n" % len(commands))
    assert all(command[0] != TRANSACTION for _, command, _ in server.front_end.submitted)


def test_nothing_is_executed_if_a_watched_key_has_changed(server: FakeServer) -> None:
    with RawClient(server.port) as client:
        client.command(b"WATCH", b"a")
        client.command(b"SET", b"a", b"1")
        assert execute(client, b"SET a 2") == b"*-1\r\n"


def test_exec_answers_why_nothing_was_executed(server: FakeServer) -> None:
    server.front_end.failure = "-CLUSTERDOWN no leader"
    with RawClient(server.port) as client:
        assert execute(client, b"SET a 1", b"SET a 2") == b"-CLUSTERDOWN no leader\r\n"


def test_the_commands_are_counted_as_those_of_a_connection_are(server: FakeServer) -> None:
    with RawClient(server.port) as client:
        execute(client, b"SET a 1", b"SET a 2", b"HGET a f")
    rows = server.front_end.command_rows()
    assert {name: rows[name][0] for name in ("set", "hget", "exec")} == {
        "set": 2, "hget": 1, "exec": 1,
    }  # fmt: skip
