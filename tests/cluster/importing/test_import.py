"""`rafter-cli import` and MIGRATE: keys from Redis, into real nodes."""

import os
from contextlib import closing
from pathlib import Path

from rafter_kv.data.rdb.values import HashData, ListData, SetData, SortedSetData, Value
from rafter_kv.data.types.registry import write_value
from tests.cluster.kit import HOST, Cluster, running_cluster
from tests.cluster.workload import connect
from tests.kv.data.rdb import redis_values
from tests.kv.data.rdb.kit import rdb_file
from tests.kv.data.rdb.old_forms import string
from tests.support import warm
from tests.support.redis_server import running_redis
from tests.support.waiting import wait_for


def _record(key: bytes, value: Value) -> bytes:
    kind, pieces = write_value(value)
    return bytes((kind,)) + string(key) + b"".join(pieces)


def test_an_import_continues_when_a_node_dies(tmp_path: Path) -> None:
    texts = {b"text:%d" % number: b"x%d" % number for number in range(20_000)}  # two batches
    hashes = {b"hash:%d" % number: {b"field": b"%d" % number} for number in range(1000)}
    records = [_record(key, text) for key, text in texts.items()]
    records += [_record(key, HashData(fields)) for key, fields in hashes.items()]
    data = rdb_file(*records)
    with running_cluster(tmp_path, 3, shards=1, groups=3) as cluster:
        ours, theirs = os.pipe()
        surroundings = {**os.environ, "RAFTERCLI_ENDPOINTS": cluster.endpoints}
        with (tmp_path / "errors").open("wb") as errors, open(theirs, "wb", buffering=0) as pipe:
            process = warm.start(
                *("rafter_kv.cli", "import", "-"),
                stdin=ours,
                stderr=errors,
                environment=surroundings,
            )
            os.close(ours)
            pipe.write(data[: len(data) // 2])
            with closing(connect(cluster[1].client_port)) as client:
                wait_for(client.dbsize, "the first keys have come")
                leader = wait_for(lambda: cluster.leader_of(1), "group 1 has a leader")
                cluster[leader].kill()
            pipe.write(data[len(data) // 2 :])
        assert process.wait(timeout=60) == 0, (tmp_path / "errors").read_text()
        survivor = cluster[leader % 3 + 1]
        with closing(connect(survivor.client_port)) as client:
            assert client.mget(list(texts)) == list(texts.values())
            pipeline = client.pipeline(transaction=False)
            for key in hashes:
                pipeline.hgetall(key)
            assert pipeline.execute() == list(hashes.values())


def test_large_values_of_each_type_arrive_whole(cluster: Cluster, tmp_path: Path) -> None:
    members = [b"%d" % number for number in range(20_000)]
    values: dict[str, Value] = {
        "large:list": ListData(members),
        "large:set": SetData(members),
        "large:hash": HashData(dict(zip(members, reversed(members), strict=True))),
        "large:sorted": SortedSetData({member: int(member) / 7 for member in members}),
    }
    path = tmp_path / "dump.rdb"
    records = [_record(key.encode(), value) for key, value in values.items()]
    path.write_bytes(rdb_file(b"\xfe\x03", *records))
    surroundings = {**os.environ, "RAFTERCLI_ENDPOINTS": cluster.endpoints}
    done = warm.run("rafter_kv.cli", "import", str(path), environment=surroundings)
    assert done.returncode == 0, done.stderr
    assert done.stdout.startswith(b"4 keys imported in ")
    with closing(connect(cluster[1].client_port)) as client:
        client.select(3)
        assert client.lrange("large:list", 0, -1) == members
        assert client.smembers("large:set") == set(members)
        assert client.hgetall("large:hash") == dict(zip(members, reversed(members), strict=True))
        scored = client.zrange("large:sorted", 0, -1, withscores=True)
        assert scored == [(member, int(member) / 7) for member in members]
        assert sorted(client.scan_iter("*large:*")) == sorted(key.encode() for key in values)
        assert client.delete(*values) == 4


def test_redis_migrates_keys_to_a_node(cluster: Cluster, tmp_path: Path) -> None:
    with running_redis(tmp_path) as redis, closing(connect(cluster[1].client_port)) as client:
        redis_values.ask(redis, "HSET", "migrated", "a", "1", "b", "x" * 100)
        redis_values.ask(redis, "PEXPIREAT", "migrated", 4_000_000_000_000)
        target = (HOST, cluster[1].client_port, "migrated", 0, 5000, "REPLACE")
        redis_values.ask(redis, "MIGRATE", *target)
        assert redis_values.ask(redis, "EXISTS", "migrated") == 0
        assert client.hgetall("migrated") == {b"a": b"1", b"b": b"x" * 100}
        # MIGRATE sends the time that is left.
        assert abs(client.pexpiretime("migrated") - 4_000_000_000_000) < 60_000
        assert client.delete("migrated") == 1
