"""The recipes of the guide, as they are printed."""

import sqlite3
from types import SimpleNamespace

import pytest
import redis

from tests.cluster.kit import HOST, running_cluster
from tests.cluster.manual import blocks
from tests.support.waiting import wait_for


@pytest.fixture(scope="module")
def client(module_path):
    with (
        running_cluster(module_path, 1, groups=2) as cluster,
        redis.Redis(HOST, cluster[1].client_port) as client,
    ):
        yield client


def recipe(client, heading):
    *commands, code = blocks("docs/guides/coordination.md", heading)
    for line in "".join(commands).splitlines():
        client.execute_command(*line.split())
    names = {}
    exec(code, names)
    return SimpleNamespace(**names)


def test_the_watcher_follows_changes_and_recovers_from_trimming_and_flushes(client):
    client.set("config:a", 1)
    watch = recipe(client, "Watching configuration").watch_configuration(client)
    assert next(watch) == {b"config:a": b"1"}
    client.rename("config:a", "config:b")
    assert {b"config:b": b"1"} in watch
    client.mset({"config:b": 2, "config:c": 3})
    wait_for(lambda: client.xlen("config-changes") == 4, "all changes are delivered")
    client.xtrim("config-changes", 1, approximate=False)
    assert next(watch) == {b"config:b": b"2", b"config:c": b"3"}
    client.flushdb()
    assert next(watch) == {}


def test_an_expiration_survives_the_crash_of_its_worker(client):
    handle, cleaned = recipe(client, "Reacting to expirations").handle_expirations, []
    client.set("session:1", "x", px=1)
    wait_for(lambda: client.xlen("expirations"), "the key has expired")
    with pytest.raises(ValueError, match="session:1"):
        handle(client, "first", int)
    handle(client, "second", cleaned.append, takeover_ms=0)
    assert (cleaned, client.xpending("expirations", "cleanup")["pending"]) == ([b"session:1"], 0)


def test_an_owner_whose_lease_has_expired_is_fenced_off(client):
    locks, database = recipe(client, "Locks with fencing tokens"), sqlite3.connect(":memory:")
    database.execute("CREATE TABLE report AS SELECT '' AS text, 0 AS token")
    old = locks.acquire(client, "report", "a", 60_000)
    assert locks.acquire(client, "report", "b", 60_000) is None
    assert locks.acquire(client, "report", "a", 1) == old
    new = wait_for(lambda: locks.acquire(client, "report", "b", 60_000), "the lease has expired")
    assert [locks.write_report(database, token, "x") for token in (new, old)] == [True, False]
    assert [locks.release(client, "report", owner) for owner in "ab"] == [False, True]
    database.close()
