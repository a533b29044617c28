from pathlib import Path

import pytest

from rafter_kv.data.rdb.values import HashData
from rafter_kv.tools.importing.eviction_check import KeysMissing, eviction_check
from tests.kv.data.rdb.contents import LATER, play
from tests.kv.tools.importing.imports import client_of, entry
from tests.support.redis_server import running_redis


def test_absent_keys_are_missing_unless_they_have_expired(tmp_path: Path) -> None:
    with (
        running_redis(tmp_path, "--maxmemory-policy", "allkeys-lru") as target,
        eviction_check(lambda _: client_of(target.port)) as check,
    ):
        play(target, "SET kept 1")
        check.add(entry(b"kept"), 0)
        check.add(entry(b"expired", expires_ms=1), 0)
        check.add(entry(b"emptied", HashData({b"f": b"v"}, {b"f": 1})), 0)
        check.add(entry(b"kept"), 1)
        check.add(entry(b"volatile", expires_ms=LATER), 1)
        with pytest.raises(KeysMissing, match=r"^2 keys"):
            check.verify(0)
