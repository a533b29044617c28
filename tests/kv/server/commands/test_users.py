from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from rafter_kv.password import Password
from rafter_kv.server.commands.table import COMMANDS
from rafter_kv.server.commands.user_rules import parse_users
from tests.kv.fake_front_end import FakeFrontEnd, FakeServer, serving
from tests.support.raw_client import RawClient
from tests.support.redis_server import running_redis_cluster


@pytest.fixture
def client() -> Iterator[RawClient]:
    with serving() as server, RawClient(server.port) as connected:
        yield connected


@pytest.mark.slow
@pytest.mark.parametrize("protocol", [b"2", b"3"])
def test_replies_are_those_of_a_redis_without_users(
    client: RawClient, tmp_path: Path, protocol: bytes
) -> None:
    with running_redis_cluster(tmp_path) as port, RawClient(port) as theirs:
        for each in (client, theirs):
            each.command(b"HELLO", protocol)
        for words in (
            b"WHOAMI", b"USERS", b"LIST", b"GETUSER default", b"GETUSER x", b"CAT x",
            b"CAT hyperloglog x", b"LOG", b"LOG 5", b"LOG RESET", b"LOG x", b"GENPASS x",
            b"GENPASS 0", b"GENPASS 4097", b"GENPASS 1 2", b"DRYRUN default GET key",
            b"DRYRUN default GET", b"DRYRUN default nope", b"DRYRUN x GET key", b"DRYRUN default",
            b"DRYRUN default CONFIG GET x", b"SETUSER", b"X",
        ):  # fmt: skip
            command = (b"ACL", *words.split())
            assert client.command(*command) == theirs.command(*command), words
        # That Redis has no modules, which add their categories at the end.
        ours, others = (each.command(b"ACL", b"CAT").split()[2::2] for each in (client, theirs))
        assert ours == [*others, b"json", b"bloom", b"search"]


def test_a_category_has_its_commands_and_subcommands(client: RawClient) -> None:
    found = client.command(b"ACL", b"CAT", b"Dangerous").split(b"\r\n")
    assert {b"flushall", b"config|set", b"keys"} <= {*found}
    assert b"get" not in found


def test_generated_passwords_have_the_bits_that_were_asked_for(client: RawClient) -> None:
    assert client.command(b"ACL", b"GENPASS").startswith(b"$64\r\n")
    assert client.command(b"ACL", b"GENPASS", b"5").startswith(b"$2\r\n")
    assert client.command(b"ACL", b"GENPASS") != client.command(b"ACL", b"GENPASS")


@pytest.fixture
def server_with_users() -> Iterator[FakeServer]:
    front_end = FakeFrontEnd(password=Password(b"secret"))
    front_end.clients.users = parse_users(b"user bob on nopass ~a* +get +acl", COMMANDS)
    with serving(front_end) as server:
        yield server


def test_the_password_of_the_server_is_not_shown(server_with_users: FakeServer) -> None:
    with RawClient(server_with_users.port) as client:
        client.command(b"AUTH", b"secret")
        assert client.command(b"ACL", b"LIST") == (
            b"*2\r\n$38\r\nuser bob on nopass ~a* -@all +get +acl\r\n"
            b"$27\r\nuser default on ~* &* +@all\r\n"
        )


def test_clients_know_their_user(server_with_users: FakeServer) -> None:
    with RawClient(server_with_users.port) as bob, RawClient(server_with_users.port) as admin:
        bob.command(b"AUTH", b"bob", b"")
        admin.command(b"AUTH", b"secret")
        assert bob.command(b"ACL", b"WHOAMI") == b"$3\r\nbob\r\n"
        assert bob.command(b"ACL", b"DRYRUN", b"bob", b"GET", b"x") == (
            b"$30\r\nNo permissions to access a key\r\n"
        )
        assert b" user=bob " in admin.command(b"CLIENT", b"LIST")
        assert admin.command(b"CLIENT", b"KILL", b"USER", b"bob") == b":1\r\n"
        assert bob.rest() == b""


def test_a_list_that_is_read_again_closes_the_clients_of_changed_users(
    server_with_users: FakeServer,
) -> None:
    with RawClient(server_with_users.port) as bob, RawClient(server_with_users.port) as admin:
        bob.command(b"AUTH", b"bob", b"")
        admin.command(b"AUTH", b"secret")
        settings: Any = server_with_users.front_end.clients.cluster_settings
        settings.file = b"user bob on nopass ~a* +get +acl"
        assert admin.command(b"ACL", b"LOAD") == b"+OK\r\n"
        assert bob.command(b"GET", b"a") == b"$-1\r\n"
        settings.file = b"user bob on nopass ~b* +get +acl"
        assert admin.command(b"ACL", b"LOAD") == b"+OK\r\n"
        assert bob.rest() == b""
