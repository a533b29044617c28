from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from rafter_kv.server.commands.user_changes import _UserEdit
from tests.kv.fake_front_end import FakeServer, serving
from tests.support.raw_client import RawClient
from tests.support.redis_server import running_redis_cluster

DIGEST = b"9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08"


@pytest.fixture
def server() -> Iterator[FakeServer]:
    with serving() as started:
        yield started


@pytest.mark.slow
def test_users_are_changed_with_the_replies_of_redis(server: FakeServer, tmp_path: Path) -> None:
    with (
        running_redis_cluster(tmp_path) as port,
        RawClient(port) as theirs,
        RawClient(server.port) as ours,
    ):
        for words in (
            b"SETUSER bob", b"SETUSER bob on >pw ~a* &n* +@read -get", b"DRYRUN bob GET a",
            b"DRYRUN bob STRLEN a", b"DRYRUN bob STRLEN b", b"SETUSER bob +get resetkeys ~b*",
            b"DRYRUN bob GET a", b"DRYRUN bob GET b", b"SETUSER bob blah", b"SETUSER bob +nope",
            b"SETUSER bob +@nope", b"SETUSER bob #12", b"SETUSER bob <other", b"SETUSER bob !12",
            b"SETUSER bob !" + DIGEST, b"SETUSER bob #" + DIGEST, b"SETUSER bob !" + DIGEST,
            b"SETUSER bob <pw", b"SETUSER bob <pw", b"SETUSER bob ~x +nope", b"DRYRUN bob GET x",
            b"SETUSER bob RESET", b"DRYRUN bob GET b", b"USERS", b"SETUSER eve allkeys +@all",
            b"DELUSER bob nobody", b"DELUSER bob", b"DELUSER default", b"DELUSER eve default",
            b"USERS", b"SAVE x", b"DELUSER",
        ):  # fmt: skip
            replies = [each.command(b"ACL", *words.split()) for each in (ours, theirs)]
            if words.startswith(b"DRYRUN"):  # 7.0 has other words than 7.2
                replies = [reply[:1] for reply in replies]
            assert replies[0] == replies[1], words
        for name, rule in ((b"a b", b"on"), (b"a\0b", b"on"), (b"bob", b"~a b")):
            command = (b"ACL", b"SETUSER", name, rule)
            assert ours.command(*command) == theirs.command(*command), command
        for each in (ours, theirs):
            each.command(b"ACL", b"SETUSER", b"ann", b"on", b">old", b"nopass", b">a b", b"+ping")
            assert each.command(b"AUTH", b"ann", b"old").startswith(b"-WRONGPASS")
            assert each.command(b"AUTH", b"ann", b"a b") == b"+OK\r\n"


def test_a_client_continues_with_its_users_new_permissions(server: FakeServer) -> None:
    with (
        RawClient(server.port) as admin,
        RawClient(server.port) as bob,
        RawClient(server.port) as listening,
    ):
        admin.command(b"ACL", b"SETUSER", b"bob", b"on", b"nopass", b"allcommands", b"&*")
        bob.command(b"AUTH", b"bob", b"")
        listening.command(b"AUTH", b"bob", b"")
        listening.command(b"SUBSCRIBE", b"news")
        assert bob.command(b"GET", b"a").startswith(b"-NOPERM")
        assert admin.command(b"ACL", b"SETUSER", b"bob", b"~a", b"resetchannels") == b"+OK\r\n"
        assert bob.command(b"GET", b"a") == b"$-1\r\n"
        assert listening.rest() == b""
        assert admin.command(b"ACL", b"DELUSER", b"bob") == b":1\r\n"
        assert bob.rest() == b""


@pytest.mark.parametrize(
    ("last", "reply"),
    [(b"bob", b":1\r\n"), (b"default", b"-ERR The 'default' user cannot be removed\r\n")],
)
def test_many_names_are_collected_after_the_deletion_has_taken_its_place(
    server: FakeServer, last: bytes, reply: bytes
) -> None:
    with RawClient(server.port) as client:
        client.command(b"ACL", b"SETUSER", b"bob")
        assert client.command(b"ACL", b"DELUSER", *[b"%d" % n for n in range(3000)], last) == reply
    settings: Any = server.front_end.clients.cluster_settings
    assert settings.attempts > 2


def test_a_pending_edit_does_not_show_its_passwords_in_error_reports() -> None:
    front_end: Any = SimpleNamespace()
    assert "hunter2" not in repr(_UserEdit(front_end, b"ann", [b">hunter2"]).edit)
