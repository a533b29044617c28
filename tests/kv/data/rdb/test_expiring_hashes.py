from pathlib import Path

import pytest

from rafter_core.slices import finish
from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.rdb.expiring_hashes import valkey_fields
from rafter_kv.data.rdb.payload import dump, dump_incrementally, level_of, load, load_incrementally
from rafter_kv.data.rdb.values import HashData
from tests.kv.data.rdb.kit import sealed
from tests.kv.data.rdb.redis_values import ask
from tests.support.redis_server import running_redis
from tests.support.tools import CURRENT_SERVERS, need_tool

LATER = 4_000_000_000_000
HASH = HashData({b"a": b"1", b"b": b"2", b"c": b"3"}, {b"b": LATER + 7, b"c": LATER})


@pytest.mark.slow
@pytest.mark.parametrize("packed", ["0", "128"])
@pytest.mark.parametrize("server", CURRENT_SERVERS)
def test_deadlines_travel_both_ways(server: str, packed: str, tmp_path: Path) -> None:
    settings = ("--hash-max-listpack-entries", packed)
    with running_redis(tmp_path, *settings, program=need_tool(server)) as redis:
        for_valkey = sealed(b"\x16\x03" + valkey_fields(HASH), version=80)
        ask(redis, "RESTORE", "h", 0, dump(HASH) if server == "redis-server" else for_valkey)
        assert ask(redis, "HPEXPIRETIME", "h", "FIELDS", 3, *"abc") == [-1, LATER + 7, LATER]
        assert load(ask(redis, "DUMP", "h")) == HASH


def test_parts_give_the_same_payload() -> None:
    parts = [*finish(load_incrementally(dump(HASH), 1))]
    assert len(parts) == 3
    assert finish(dump_incrementally(3, parts, LATER)) == dump(HASH)


def test_new_types_need_their_version_and_that_needs_level_2() -> None:
    assert (level_of(dump(HASH)), level_of(dump(HashData(HASH.fields)))) == (2, 1)
    for version in (11, 80):
        with pytest.raises(RdbError):
            load(sealed(dump(HASH)[:-10], version=version))
    with pytest.raises(RdbError, match="pre-release"):
        load(sealed(b"\x16\x03" + valkey_fields(HASH), version=12))
