"""Commands of many keys or of megabytes on a real cluster, whose groups all nodes lead."""

import random
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.backups import Archive
from tests.cluster.kit import running_cluster
from tests.cluster.states import stop_and_compare
from tests.cluster.status import terms
from tests.cluster.workload import connect
from tests.support.scale import scaled

COUNT = 20_000
KEYS = [f"key:{number}" for number in range(COUNT)]
TAGGED = {f"{{tag}}{number}": str(number) for number in range(COUNT)}


def test_many_key_commands_are_correct_on_every_node_and_cause_no_election(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 3, groups=4) as cluster:
        before = terms(cluster)
        for node in [*cluster][: scaled(1, 3)]:
            with connect(node.client_port) as client:
                with client.pipeline(transaction=False) as pipeline:
                    for key in KEYS[::2]:
                        pipeline.set(key, key)
                    pipeline.execute()
                assert client.mget(KEYS) == [
                    None if number % 2 else key.encode() for number, key in enumerate(KEYS)
                ]
                assert sorted(client.keys()) == sorted(key.encode() for key in KEYS[::2])
                assert client.exists(*KEYS) == client.delete(*KEYS) == COUNT // 2
                assert client.msetnx(TAGGED) is True
                assert client.msetnx(TAGGED) is False
                assert client.mset(TAGGED) is True
                assert client.mget(TAGGED) == [value.encode() for value in TAGGED.values()]
                assert client.dbsize() == COUNT
                assert client.flushall()
                assert client.dbsize() == 0
        assert terms(cluster) == before


@pytest.mark.long
def test_megabytes_move_between_groups_and_come_back_from_logs_and_archive(tmp_path: Path) -> None:
    generator = random.Random(1)
    fields = {b"%d" % number: generator.randbytes(1000) for number in range(3000)}
    text = generator.randbytes(3 << 20)
    options = {"snapshot": "log_bytes = 2000000\nretained = 8"}
    with running_cluster(tmp_path / "old", 3, shards=2, groups=4, extra=options) as cluster:
        archive = Archive(cluster, tmp_path)
        with archive.service():
            for node in cluster:
                client: Any = connect(node.client_port)
                with client:
                    client.flushall()
                    assert client.hset("{a}hash", mapping=fields) == len(fields)
                    assert client.set("{a}text", text)
                    assert client.copy("{a}hash", "{b}hash")
                    assert client.rename("{a}text", "{b}text")
                    assert client.get("{b}text") == text
                    moment = archive.moment(client)
        cluster[1].kill()
        cluster[1].start()
        cluster[1].wait_ready()
        assert stop_and_compare(*cluster) == []
    with running_cluster(tmp_path / "new", 1, groups=2) as cluster:
        archive.restore(cluster, moment)
        with connect(cluster[1].client_port) as client:
            assert client.hgetall("{a}hash") == client.hgetall("{b}hash") == fields
            assert client.mget("{a}text", "{b}text") == [None, text]
