"""Transfers from real clusters are in tests/cluster/importing/test_moving.py."""

from pathlib import Path

import pytest

from rafter_kv.server.commands.command import categories_of
from rafter_kv.server.commands.migrate import local
from rafter_kv.server.connection.redaction import without_secrets
from tests.kv.fake_front_end import serving
from tests.kv.resp_server import RespServer
from tests.support.name_server import SlowNames
from tests.support.raw_client import RawClient
from tests.support.redis_server import running_redis_port


def test_acls_and_logs_see_keys_and_no_passwords() -> None:
    command = b"MIGRATE host 1  0 5 AUTH2 keys secret KEYS a b".split(b" ")
    assert local.specs[0].keys(command) == [b"a", b"b"]
    assert without_secrets(command)[7:10] == [b"(redacted)", b"(redacted)", b"KEYS"]
    assert {*categories_of(local.specs[0])} == {"keyspace", "write", "slow", "dangerous"}


def test_arguments_are_refused_as_by_redis(tmp_path: Path) -> None:
    with (
        serving() as server,
        RawClient(server.port) as ours,
        running_redis_port(tmp_path) as port,
        RawClient(port) as theirs,
    ):
        for rest in (b"k x 5", b"k 0 x", b"k 0 5 AUTH", b"k 0 5 KEYS a", b"k 0 5 NO", b" 0 5 KEYS"):
            command = (b"MIGRATE 127.0.0.1 %d %b" % (port, rest)).split(b" ")
            assert ours.command(*command) == theirs.command(*command)


@pytest.mark.slow
def test_the_timeout_excludes_the_look_up_of_the_target(monkeypatch: pytest.MonkeyPatch) -> None:
    SlowNames(monkeypatch, 1.1).addresses = ["127.0.0.2", "127.0.0.1"]
    with serving() as server, RawClient(server.port) as client, RespServer() as target:
        target.handlers |= dict.fromkeys((b"SELECT", b"RESTORE"), lambda _: b"+OK\r\n")
        stored = client.command(b"SET", b"k", b"v")
        command = b"MIGRATE target.test %d k 0 1000 COPY" % target.endpoint.port
        assert client.command(*command.split()) == stored
        assert target.commands[-1][:2] == [b"RESTORE", b"k"]
