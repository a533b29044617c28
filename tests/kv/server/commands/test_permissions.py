"""What a user may do, through a connection, beside a real redis-server."""

import socket
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from rafter_kv.password import Password
from rafter_kv.server.commands.table import COMMANDS
from rafter_kv.server.commands.user_rules import parse_users
from tests.kv.fake_front_end import FakeFrontEnd, FakeServer, serving
from tests.support.raw_client import RawClient
from tests.support.redis_server import running_redis_cluster

BOB = (
    b"bob on >pw ~{a}* &news* +@read +@transaction +config|get +publish +subscribe +psubscribe "
    b"+sort +set +client|id +ping"
)


@pytest.fixture
def server() -> Iterator[FakeServer]:
    front_end = FakeFrontEnd(1, password=Password(b"admin"))
    front_end.clients.users = parse_users(b"user " + BOB, COMMANDS)
    with serving(front_end) as running:
        yield running


COMMANDS_OF_BOB = """
GET {a}1
GET x
MGET {a}1 {a}2
SET {a}1 1
SET x 1
DEL {a}1
CONFIG GET save
CONFIG SET save x
CONFIG FOO
PUBLISH news1 a
PUBLISH x a
SUBSCRIBE news x
PSUBSCRIBE news1*
SORT {a}1
OBJECT ENCODING x
CLIENT ID x
CLIENT LIST
PING
FOO
GET
MULTI
GET x
GET {a}1
EXEC
MULTI
GET {a}1
EXEC
"""


@pytest.mark.slow
def test_a_user_may_do_what_redis_would_let_it(server: FakeServer, tmp_path: Path) -> None:
    with (
        running_redis_cluster(tmp_path) as port,
        RawClient(port) as theirs,
        RawClient(server.port) as ours,
    ):
        theirs.command(b"ACL", b"SETUSER", *BOB.split())
        different = []
        for client in (ours, theirs):
            assert client.command(b"AUTH", b"bob", b"pw") == b"+OK\r\n"
        for line in COMMANDS_OF_BOB.split("\n"):
            if line:
                replies = [client.command(*line.encode().split()) for client in (ours, theirs)]
                # The words of 7.0 are not those of 7.2.
                if replies[0] != replies[1] and not all(
                    reply.startswith(b"-NOPERM ") for reply in replies
                ):
                    different.append((line, *replies))
        assert different == []


def test_patterns_of_sort_need_all_keys(server: FakeServer) -> None:
    with RawClient(server.port) as client:
        client.command(b"AUTH", b"bob", b"pw")
        assert client.command(b"SORT", b"{a}1", b"BY", b"{a}*").startswith(b"-NOPERM ")


def test_commands_after_a_login_are_checked_for_the_new_user(server: FakeServer) -> None:
    with RawClient(server.port) as client:
        client.send(b"AUTH bob pw\r\nGET x\r\nGET {a}1\r\nMULTI\r\nGET x\r\nEXEC\r\n")
        assert client.reply() == b"+OK\r\n"
        assert client.reply() == b"-NOPERM No permissions to access a key\r\n"
        assert client.reply() == b"$-1\r\n"
        assert client.reply() == b"+OK\r\n"
        assert client.reply().startswith(b"-NOPERM ")
        assert client.reply().startswith(b"-EXECABORT ")
        assert client.command(b"AUTH", b"default", b"admin") == b"+OK\r\n"
        assert client.command(b"GET", b"x") == b"$-1\r\n"
        assert client.command(b"HELLO", b"2", b"AUTH", b"bob", b"pw").startswith(b"*14\r\n")
        assert client.command(b"GET", b"x").startswith(b"-NOPERM ")
        assert client.command(b"RESET") == b"+RESET\r\n"
        assert client.command(b"GET", b"x").startswith(b"-NOAUTH ")


def test_a_wrong_password_or_a_user_who_is_off_is_refused(server: FakeServer) -> None:
    users = parse_users(b"user eve off >pw\nuser " + BOB, COMMANDS)
    server.call(lambda: server.front_end.clients.use_users(users))
    for user, password in ((b"bob", b"admin"), (b"eve", b"pw"), (b"nobody", b"pw")):
        with RawClient(server.port) as client:
            assert client.command(b"AUTH", user, password).startswith(b"-WRONGPASS ")


def test_a_user_who_guesses_passwords_is_delayed(server: FakeServer) -> None:
    with RawClient(server.port) as client:
        client.command(b"AUTH", b"bob", b"pw")
        begin = time.monotonic()
        client.send(b"AUTH one\r\nPING\r\nAUTH two\r\nPING\r\n")
        for reply in (b"-WRONGPASS", b"+PONG") * 2:
            assert client.reply().startswith(reply)
        assert time.monotonic() - begin >= 0.3
        client.command(b"MULTI")
        assert client.command(b"AUTH", b"admin").startswith(b"-NOPERM ")


def test_what_was_refused_is_in_the_log(server: FakeServer) -> None:
    with RawClient(server.port) as bob, RawClient(server.port) as admin:
        bob.command(b"AUTH", b"bob", b"pw")
        admin.command(b"AUTH", b"admin")
        for line in (b"GET x", b"GET x", b"DEL {a}1", b"PUBLISH x a", b"MULTI", b"GET y"):
            bob.command(*line.split())
        admin.command(b"AUTH", b"eve", b"pw")
        entries = admin.command(b"ACL", b"LOG").split(b"$5\r\ncount\r\n")[1:]
        found = [entry.split(b"\r\n")[:17:4] for entry in entries]
        assert sorted(found) == sorted(
            [b":%d" % count, reason, context, about, user]
            for count, reason, context, about, user in (
                (1, b"auth", b"toplevel", b"AUTH", b"eve"),
                (1, b"key", b"multi", b"y", b"bob"),
                (1, b"channel", b"toplevel", b"x", b"bob"),
                (1, b"command", b"toplevel", b"del", b"bob"),
                (2, b"key", b"toplevel", b"x", b"bob"),
            )
        )
        assert b" user=bob " in entries[-1]
        assert admin.command(b"ACL", b"LOG", b"2").startswith(b"*2\r\n")
        assert admin.command(b"ACL", b"LOG", b"RESET") == b"+OK\r\n"
        assert admin.command(b"ACL", b"LOG") == b"*0\r\n"


def test_a_restricted_user_may_run_scripts_on_permitted_keys(server: FakeServer) -> None:
    users = parse_users(b"user carl on nopass ~a +@all -function", COMMANDS)
    server.call(lambda: server.front_end.clients.use_users(users))
    with RawClient(server.port) as client:
        client.command(b"AUTH", b"carl", b"")
        assert client.command(b"FUNCTION", b"FLUSH").startswith(b"-NOPERM")
        script = b"return redis.call('incr', KEYS[1])"
        assert client.command(b"EVAL", script, b"1", b"a") == b":1\r\n"
        assert client.command(b"EVAL", script, b"1", b"b").startswith(b"-NOPERM")


@pytest.mark.parametrize(
    ("pipeline", "reply"),
    [
        (b"AUTH admin", b"$2"),
        (b"HELLO 2 AUTH default admin", b"$2"),
        (b"MULTI\r\nEXEC\r\nAUTH admin", b"$2"),
        (b"AUTH wrong", b"-NOPERM"),
        (b"AUTH admin\r\nAUTH bob pw", b"-NOPERM"),
        (b"MULTI\r\nAUTH admin\r\nEXEC", b"-NOPERM"),
        (b"RESET", b"-NOAUTH"),
    ],
)
def test_a_command_pipelined_after_a_login_is_checked_as_the_new_user(
    server: FakeServer, pipeline: bytes, reply: bytes
) -> None:
    with socket.create_connection(("127.0.0.1", server.port), 30) as client:
        client.sendall(b"AUTH bob pw\r\n%b\r\nECHO hi\r\nQUIT\r\n" % pipeline)
        with client.makefile("rb") as replies:
            assert replies.read().replace(b"hi\r\n", b"").splitlines()[-2].startswith(reply)


def test_a_restricted_default_user_is_restricted_without_a_login_and_after_reset() -> None:
    front_end = FakeFrontEnd(1)
    users = b"user default on nopass\nuser root on >x ~* &* +@all"
    front_end.clients.users = parse_users(users, COMMANDS)
    with (
        serving(front_end) as server,
        socket.create_connection(("127.0.0.1", server.port), 30) as client,
        client.makefile("rb") as replies,
    ):
        client.sendall(b"PING\r\nAUTH root x\r\nPING\r\nRESET\r\nPING\r\nQUIT\r\n")
        words = [line.split()[0] for line in replies]
    assert words == [b"-NOPERM", b"+OK", b"+PONG", b"+RESET", b"-NOPERM", b"+OK"]


def test_a_node_that_the_cluster_rejects_queues_no_commands_for_later() -> None:
    front_end = FakeFrontEnd(1)
    front_end.feature_level, front_end.clients.is_shut_out = 0, True
    with (
        serving(front_end) as server,
        socket.create_connection(("127.0.0.1", server.port), 30) as client,
        client.makefile("rb") as replies,
    ):
        client.sendall(b"GET a\r\nPING\r\nQUIT\r\n")
        assert [line.split()[0] for line in replies] == [b"-CLUSTERDOWN", b"+PONG", b"+OK"]
