"""Commands that outlast a change of their user's permissions."""

import socket
from collections.abc import Iterator
from typing import NamedTuple

import pytest

from tests.kv.fake_front_end import FakeFrontEnd, FakeServer, serving
from tests.support.raw_client import RawClient, request
from tests.support.waiting import wait_for

OK = b"+OK\r\n"


class Scene(NamedTuple):
    server: FakeServer
    admin: RawClient
    bob: RawClient

    def change(self, rules: bytes) -> None:
        assert self.admin.command(b"ACL", b"SETUSER", b"bob", *rules.split()) == OK

    def wait_until_blocked(self, count: int) -> None:
        connections = self.server.front_end.clients.connections.values()
        wait_for(
            lambda: self.server.call(lambda: sum(bool(c.blocked) for c in connections)) == count,
            "the clients are blocked",
        )


@pytest.fixture(params=[1, 4])
def scene(request: pytest.FixtureRequest) -> Iterator[Scene]:
    with (
        serving(FakeFrontEnd(request.param)) as server,
        RawClient(server.port) as admin,
        RawClient(server.port) as bob,
    ):
        made = Scene(server, admin, bob)
        made.change(b"on nopass ~* &* +@all")
        assert run(bob, b"AUTH bob x") == OK
        yield made


def run(client: RawClient, lines: bytes) -> bytes:
    return [client.command(*line.split()) for line in lines.split(b";")][-1]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("queued", "rules", "reason"),
    [
        (b"SET b 1", b"-set", b"subcommand"),
        (b"MSET b 1 c 1", b"resetkeys ~a ~b", b"keys"),
        (b"RENAME a b", b"resetkeys ~a", b"keys"),
        (b"EVAL redis.call('set','b',1) 0", b"-@scripting", b"subcommand"),
        (b"SELECT 1", b"-select", b"subcommand"),
        (b"PUBLISH news 1", b"resetchannels", b"arguments"),
        (b"AUTH default x", b"-set", b"subcommand"),
    ],
)
def test_exec_skips_the_commands_that_are_no_longer_allowed(
    scene: Scene, queued: bytes, rules: bytes, reason: bytes
) -> None:
    run(scene.bob, b"MULTI;INCR a;%b;INCR a" % queued)
    scene.change(rules)
    reply = run(scene.bob, b"EXEC")
    assert reply.startswith(b"*3\r\n:1\r\n-NOPERM ACLs rules changed")
    assert reply.endswith(reason + b"\r\n:2\r\n")
    assert run(scene.admin, b"EXISTS b") == b":0\r\n"


def test_a_forbidden_exec_discards_the_transaction(scene: Scene) -> None:
    run(scene.bob, b"MULTI;SET a 1")
    scene.change(b"-exec")
    assert run(scene.bob, b"EXEC").startswith(
        b"-EXECABORT Transaction discarded because of: NOPERM"
    )
    assert run(scene.bob, b"EXISTS a") == b":0\r\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("blocking", "waking"),
    [
        (b"BLPOP a b 0", b"RPUSH a value"),
        (b"BLMOVE a b LEFT LEFT 0", b"RPUSH a value"),
        (b"BZMPOP 0 2 a b MIN", b"ZADD b 1 value"),
        (b"XREAD BLOCK 0 STREAMS s b 0 0", b"XADD s 1 f value"),
        (b"XREADGROUP GROUP g c BLOCK 0 STREAMS s >", b"XADD s 1 f value"),
    ],
)
def test_a_blocked_command_that_lost_a_key_leaves_the_value_to_the_next_client(
    scene: Scene, blocking: bytes, waking: bytes
) -> None:
    run(scene.admin, b"XGROUP CREATE s g 0 MKSTREAM")
    scene.bob.send(blocking + b"\r\nGET b\r\n")
    scene.wait_until_blocked(1)
    with RawClient(scene.server.port) as other:
        other.send(blocking + b"\r\n")
        scene.wait_until_blocked(2)
        scene.change(b"resetkeys ~a")
        run(scene.admin, waking)
        assert (
            scene.bob.reply() == scene.bob.reply() == b"-NOPERM No permissions to access a key\r\n"
        )
        assert b"value" in other.reply()
    assert b"user=bob" in run(scene.admin, b"ACL LOG")


def test_a_blocked_command_survives_a_temporary_revocation(scene: Scene) -> None:
    scene.bob.send(b"BLPOP a 0\r\n")
    scene.wait_until_blocked(1)
    scene.change(b"resetkeys")
    scene.change(b"~a")
    run(scene.admin, b"RPUSH a value")
    assert b"value" in scene.bob.reply()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("listening", "revoking"),
    [
        (b"SUBSCRIBE news;SUBSCRIBE other", b"clearselectors"),
        (b"SUBSCRIBE news", b"-subscribe"),
        (b"PSUBSCRIBE n*", b"resetchannels &news"),
        (b"SSUBSCRIBE news", b"resetchannels"),
        (b"MONITOR", b"-monitor"),
    ],
)
def test_a_listener_is_closed_only_when_it_loses_a_permission_that_it_uses(
    scene: Scene, listening: bytes, revoking: bytes
) -> None:
    run(scene.bob, listening)
    for harmless in (b"-get resetchannels &n* (+subscribe &other)", b"+get &more"):
        scene.change(harmless)
        run(scene.admin, b"PUBLISH news hello;SPUBLISH news hello")
        assert b"hello" in scene.bob.reply()
    scene.change(revoking)
    run(scene.admin, b"PUBLISH news secret;SPUBLISH news secret")
    assert b"secret" not in scene.bob.rest()


def test_migrate_stops_at_the_first_key_after_a_revocation(scene: Scene) -> None:
    run(scene.admin, b"MSET a 1 b 2")
    with socket.create_server(("127.0.0.1", 0)) as target:
        line = b"MIGRATE 127.0.0.1 %d  0 30000 KEYS a b" % target.getsockname()[1]
        scene.bob.send(request(*line.split(b" ")))
        with target.accept()[0] as link:
            scene.change(b"-migrate")
            link.sendall(OK * 3)
            assert b"NOPERM" in scene.bob.reply()
    assert run(scene.admin, b"KEYS *") == b"*1\r\n$1\r\nb\r\n"
