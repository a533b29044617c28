"""Upgrades from feature level 1, where every replica runs the scripts in the log."""

from __future__ import annotations

import compileall
import threading
from contextlib import ExitStack
from functools import partial
from hashlib import sha1
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.counting import Counting, Increment
from tests.cluster.kit import Cluster
from tests.cluster.releases import LEVEL_1_COMMIT, level_of, packages_of, with_data_of
from tests.cluster.states import stop_and_compare
from tests.cluster.status import cli_passes
from tests.cluster.workload import connect
from tests.support.waiting import wait_for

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
LIBRARY = f"""#!lua name=counting
redis.register_function('mirrored', function(KEYS) {MIRRORED} end)
redis.register_function('moving', function(KEYS) {MOVING} end)
"""
WHILE_A_NODE_RESTARTS = ("ConnectionError", "TIMEOUT", "nothing was executed")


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


def one_at_a_time() -> list[Increment]:
    """Return INCREMENTS taking turns, so that the cheap ones do not crowd out the others."""
    turn = threading.Semaphore()

    def in_turn(increment: Increment, client: Any, key: str) -> object:
        with turn:
            return increment(client, key)

    return [partial(in_turn, increment) for increment in INCREMENTS]


@pytest.mark.timeout(300)
def test_scripts_count_exactly_at_every_node_during_a_rolling_upgrade(tmp_path: Path) -> None:
    old_version = packages_of(LEVEL_1_COMMIT, tmp_path / "old-version")
    compileall.compile_dir(old_version, quiet=1)  # once, and not in each node
    cluster = Cluster(tmp_path, 3, groups=3)
    loads = [
        Counting([node].copy, one_at_a_time(), f"node {node.node}", enough=0) for node in cluster
    ]
    try:
        for node in cluster:
            node.start(packages=old_version)
        for node in cluster:
            node.wait_ready()
        wait_for(lambda: all(level_of(node) == 1 for node in cluster), "level 1")
        with connect(cluster[1].client_port) as client:
            client.script_load(MIRRORED)
            client.script_load(MOVING)
            client.function_load(LIBRARY)
        with ExitStack() as running:
            for load in loads:
                running.enter_context(load.running())
            for node in cluster:
                for load in loads:
                    load.wait_for_more()
                assert [level_of(each) for each in cluster] == [1, 1, 1]
                assert node.terminate() == 0
                node.start()
                node.wait_ready()
            wait_for(lambda: all(node.has_all_commands() for node in cluster), "the new level")
        for node, load in zip(cluster, loads, strict=True):
            for error in load.errors:
                assert any(text in error for text in WHILE_A_NODE_RESTARTS), error
            assert load.miscounts(node) == []
            with connect(node.client_port) as client:
                increments = load.increment_by_key
                for key, count in zip(increments, client.mget(increments), strict=True):
                    if count:
                        assert increments[key](client, key) == int(count) + 1, "no script is torn"
            assert "Traceback" not in node.log()
        wait_for(lambda: cli_passes(cluster, "check"), "an integrity check passes")
        assert not any(node.metric("rafter_checks_failed_total") for node in cluster)
        assert stop_and_compare(*cluster) == []
    finally:
        cluster.stop()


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
