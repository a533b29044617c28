"""Search indexes within `maxmemory`, on a real node."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import redis

from tests.cluster.backups import cli
from tests.cluster.growing import join, status_and_complaint
from tests.cluster.kit import Cluster, running_cluster
from tests.cluster.searching import ask, create, information, wait_until_built
from tests.cluster.workload import PATIENT, connect
from tests.support.waiting import wait_for

COUNT, VECTOR = 1000, bytes(16 << 10)
DATA_BYTES = COUNT * len(VECTOR)
SCHEMA = "v VECTOR FLAT 6 TYPE FLOAT16 DIM 8192 DISTANCE_METRIC L2"
"""Its index is twice as large as the data."""


@pytest.fixture
def filled(tmp_path: Path) -> Iterator[tuple[Cluster, Any]]:
    with running_cluster(tmp_path, 1, groups=1, shards=1, extra=PATIENT) as cluster:
        wait_for(cluster[1].has_all_commands)
        with connect(cluster[1].client_port, seconds=60) as client:
            pipeline: Any = client.pipeline(transaction=False)
            for number in range(COUNT):
                pipeline.hset(f"i:{number}", "v", VECTOR)
            pipeline.execute()
            yield cluster, client


def test_an_index_that_does_not_fit_is_reported_and_built_once_there_is_room(filled) -> None:
    cluster, client = filled
    client.config_set("maxmemory", DATA_BYTES * 5 // 4)
    ask(client, "FT.CREATE", "i", "SCHEMA", *SCHEMA.split())
    wait_for(lambda: b"index_error" in information(client, "i"))
    wait_for(lambda: b"cannot build a search index" in cli(cluster, "health").stdout)
    with pytest.raises(redis.ResponseError, match="does not fit in memory"):
        ask(client, "FT.SEARCH", "i", "*")
    assert client.set("other", 1)
    client.config_set("maxmemory", 4 * DATA_BYTES)
    wait_until_built(client, "i")
    assert ask(client, "FT.SEARCH", "i", "*", "LIMIT", 0, 0) == [COUNT]
    wait_for(lambda: cli(cluster, "health").returncode == 0)


def test_half_the_memory_keeps_about_half_the_documents(filled) -> None:
    _, client = filled
    create(client, "i", SCHEMA)
    wait_for(lambda: client.info("memory")["used_memory"] > 3 * DATA_BYTES)
    limit_bytes = 3 * DATA_BYTES // 2
    client.config_set("maxmemory", limit_bytes, "maxmemory-policy", "allkeys-lru")
    wait_for(lambda: client.info("memory")["used_memory"] < limit_bytes)
    assert 0.4 * COUNT < ask(client, "FT.SEARCH", "i", "*", "LIMIT", 0, 0)[0] < 0.5 * COUNT


@pytest.mark.long
def test_a_replica_leaves_only_when_the_new_one_has_the_index(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, groups=1) as cluster:
        wait_for(cluster[1].has_all_commands)
        with connect(cluster[1].client_port, seconds=60) as client:
            for at in range(6):
                fill = "for n = 1, 1000 do redis.call('HSET', ARGV[1] .. n, 't', ARGV[2]) end"
                client.eval(fill, 0, f"i:{at}:", " ".join(f"word{n}" for n in range(100)))
            create(client, "i", "t TEXT")
            join(cluster, tmp_path)
            assert cli(cluster, "node", "drain", "1", "--no-wait").returncode == 0

            def has_moved() -> bool:
                (group,) = status_and_complaint(cluster)[0]["groups"]
                assert not {*group["voters"]} & {*group["unindexed"]}
                return bool(group["voters"] == [2])

            wait_for(has_moved, "node 2 has the group", 100)
            assert information(client, "i")[b"num_docs"] == 6000
