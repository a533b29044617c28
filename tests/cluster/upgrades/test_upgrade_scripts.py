"""Logs of feature level 1, whose scripts every replica runs."""

from __future__ import annotations

from hashlib import sha1
from pathlib import Path
from typing import Any

from tests.cluster.counting import Increment
from tests.cluster.releases import LEVEL_1_COMMIT, with_data_of
from tests.cluster.workload import connect

ONE_KEY = "return redis.call('INCRBY', KEYS[1], 1)"
MIRRORED = """
local count = redis.call('INCR', KEYS[1])
for at = 1, 3 do
    if redis.call('RPUSH', KEYS[2] .. at, count) ~= count then return 'torn' end
end
return count
"""
MOVING = """
local count = redis.call('INCR', KEYS[1])
redis.call('RPUSH', KEYS[2], count)
redis.call('RENAME', KEYS[2], KEYS[3])
redis.call('LMOVE', KEYS[3], KEYS[4], 'LEFT', 'RIGHT')
return redis.call('LLEN', KEYS[4]) + redis.call('EXISTS', KEYS[2], KEYS[3])
"""


def sha_of(script: str) -> str:
    return sha1(script.encode(), usedforsecurity=False).hexdigest()


def lists_of(key: str) -> list[str]:
    return [f"{key} {name}" for name in ("new", "renamed", "moved")]


def move_in_transaction(client: Any, key: str) -> object:
    new, renamed, moved = lists_of(key)
    pipeline = client.pipeline().incr(key).rpush(new, 1).rename(new, renamed)
    return pipeline.lmove(renamed, moved).llen(moved).execute()[-1]


INCREMENTS: tuple[Increment, ...] = (
    lambda client, key: client.eval(ONE_KEY, 1, key),
    lambda client, key: client.evalsha(sha_of(MIRRORED), 2, key, f"{{{key}}}"),
    lambda client, key: client.fcall("mirrored", 2, key, f"{{{key}}}"),
    lambda client, key: client.eval(MIRRORED, 2, key, f"{key} mirror"),
    lambda client, key: client.evalsha(sha_of(MOVING), 4, key, *lists_of(key)),
    lambda client, key: client.fcall("moving", 4, key, *lists_of(key)),
    move_in_transaction,
)


def test_a_log_with_scripts_that_crashed_the_level_1_version_replays(tmp_path: Path) -> None:
    """The log has three runs of each of INCREMENTS, then two scripts that count and crash.

    One returns a set with `cjson.null`, and one calls `unpack({}, 0, 2147483647)`.
    """
    cluster = with_data_of(LEVEL_1_COMMIT[:7], tmp_path)
    try:
        for expected in (4, 5):
            cluster.start()
            with connect(cluster[1].client_port) as client:
                assert client.get("{a}fatal") == b"2"
                for number, increment in enumerate(INCREMENTS):
                    assert increment(client, f"count {number}") == expected
            cluster.stop()
    finally:
        cluster.stop()
