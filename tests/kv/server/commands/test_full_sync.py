"""Transfers from real clusters are in tests/cluster/importing/test_moving.py."""

from rafter_kv.server.commands.command import categories_of
from rafter_kv.server.commands.full_sync import local
from tests.kv.fake_front_end import serving
from tests.support.raw_client import RawClient


def test_the_commands_have_the_acl_categories_of_redis() -> None:
    assert [{*categories_of(spec)} for spec in local.specs] == [{"admin", "slow", "dangerous"}] * 3


def test_replicas_and_filters_are_refused() -> None:
    with serving() as server, RawClient(server.port) as client:
        assert client.command(b"REPLCONF", b"rdb-only", b"1") == b"+OK\r\n"
        assert client.command(b"REPLCONF", b"rdb-filter-only", b"functions").startswith(b"-ERR")
        assert client.command(b"PSYNC", b"?", b"-1").startswith(b"-NOMASTERLINK")
