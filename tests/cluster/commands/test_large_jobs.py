"""Jobs that libraries send in one piece, at full size and with default settings."""

import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.backups import Archive, cli
from tests.cluster.kit import Cluster, running_cluster
from tests.cluster.states import stop_and_compare
from tests.cluster.status import terms
from tests.cluster.workload import connect
from tests.support.waiting import wait_for

pytestmark = [pytest.mark.long, pytest.mark.alone, pytest.mark.timeout(900)]

DUE_JOBS, DRAINED_JOBS, DELETED_KEYS, VALUE_BYTES = 60_000, 150_000, 200_000, 64 << 20
MOVE_DUE = """
local due = redis.call('ZRANGEBYSCORE', KEYS[1], '-inf', ARGV[1])
redis.call('ZREMRANGEBYRANK', KEYS[1], 0, #due - 1)
for first = 1, #due, 100 do
  redis.call('RPUSH', KEYS[2], unpack(due, first, math.min(first + 99, #due)))
end
return #due
"""
DRAIN = """
local jobs = redis.call('LRANGE', KEYS[1], 0, -1)
for _, job in ipairs(jobs) do
  local key = ARGV[1] .. job
  redis.call('HGET', key, 'parentKey')
  redis.call('HGET', key, 'deid')
  redis.call('DEL', key, key .. ':logs', key .. ':dependencies', key .. ':processed',
    key .. ':failed', key .. ':unsuccessful')
end
redis.call('LTRIM', KEYS[1], #jobs, -1)
return #jobs
"""
"""The commands of BullMQ's `drain()`."""


@pytest.fixture(params=[1, 4])
def client(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Any]:
    """A client of three nodes, which must have the same leaders and equal data at the end."""
    with running_cluster(tmp_path, 3, groups=request.param) as cluster:
        before = terms(cluster)
        with connect(cluster[2].client_port, seconds=600) as client:
            yield client
        assert terms(cluster) == before
        assert stop_and_compare(*cluster) == []


def test_one_script_moves_all_due_jobs(client: Any) -> None:
    for first in range(0, DUE_JOBS, 500):
        jobs = [(b"%d:" % at).ljust(1200, b"x") for at in range(first, first + 500)]
        client.zadd("mail:delayed", dict.fromkeys(jobs, 100))
    assert client.eval(MOVE_DUE, 2, "mail:delayed", "mail", 101) == DUE_JOBS
    assert (client.llen("mail"), client.dbsize()) == (DUE_JOBS, 1)


def test_one_script_drains_a_queue(client: Any) -> None:
    for first in range(0, DRAINED_JOBS, 1000):
        pipeline = client.pipeline(transaction=False)
        for job in range(first, first + 1000):
            pipeline.hset(f"{{bull}}:{job}", mapping={"name": "mail", "data": "{}", "delay": 0})
        pipeline.lpush("{bull}:wait", *range(first, first + 1000)).execute()
    assert client.eval(DRAIN, 1, "{bull}:wait", "{bull}:") == DRAINED_JOBS
    assert client.dbsize() == 0


def test_one_transaction_deletes_each_key_with_a_command(client: Any) -> None:
    keys = [f":1:page:{number}" for number in range(DELETED_KEYS)]
    for first in range(0, DELETED_KEYS, 10_000):
        client.mset(dict.fromkeys(keys[first : first + 10_000], "cached"))
    transaction = client.pipeline()
    for key in [*keys, "missing"]:
        transaction.delete(key)
    assert transaction.execute() == [1] * DELETED_KEYS + [0]
    assert client.dbsize() == 0


def test_values_of_the_largest_size_go_wherever_data_goes(tmp_path: Path) -> None:
    value, long_key = random.Random(1).randbytes(VALUE_BYTES), b"k" * (65 << 10)

    def check(cluster: Cluster) -> None:
        with connect(cluster[1].client_port, seconds=120) as client:
            assert (client.hget("{b}hash", "zip") == value, client.get("{b}text") == value) == (
                1,
                1,
            )
            assert client.eval("return redis.call('GET', ARGV[1])", 0, long_key) == b"kept"

    with running_cluster(tmp_path / "old", 3, groups=2) as cluster:
        archive, before = Archive(cluster, tmp_path), terms(cluster)
        client: Any = connect(cluster[2].client_port, seconds=120)
        with archive.service(), client:
            client.execute_command("RAFTER.FEED", "CREATE", "changes", "MATCH", "{a}text", "VALUES")
            assert client.set("{a}text", value)
            wait_for(
                lambda: client.pipeline(False).xlen("changes").execute(False) == [1],
                "the change is delivered",
                120,
            )
            assert (client.xrange("changes")[0][1][b"value"] == value) is True
            client.execute_command("RAFTER.FEED", "DROP", "changes")
            client.delete("changes")
            assert client.eval("return redis.call('HSET', '{a}hash', 'zip', ARGV[1])", 0, value)
            assert client.eval("return redis.call('SET', ARGV[1], 'kept')", 0, long_key)
            assert client.rename("{a}text", "{b}text")
            assert client.rename("{a}hash", "{b}hash")
            assert terms(cluster) == before
            done = cli(cluster, "reshard", "1")
            assert done.returncode == 0, done.stderr
            moment = archive.moment(client)
        assert cli(cluster, "backup", str(tmp_path / "backup")).returncode == 0
        cluster[1].kill()
        cluster[1].start()
        cluster[1].wait_ready()
        check(cluster)
    with running_cluster(tmp_path / "restored", 1) as cluster:
        done = cli(cluster, "restore", str(tmp_path / "backup"))
        assert done.returncode == 0, done.stderr
        check(cluster)
    with running_cluster(tmp_path / "replayed", 1) as cluster:
        archive.restore(cluster, moment)
        check(cluster)
