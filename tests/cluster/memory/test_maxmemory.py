"""The memory limit on real processes: their growth, and which commands are refused."""

from pathlib import Path
from typing import Any

import pytest
import redis

from tests.cluster.kit import running_cluster
from tests.cluster.resident import REFUSAL, is_refused, resident_bytes
from tests.cluster.workload import connect
from tests.support.waiting import wait_for

MAX_BYTES = 200 << 20
GROWING = ("SET new x", "INCR number", "APPEND fill:1 x", "SETEX new 10 x", "MSET new x")


def fill(client: redis.Redis, value_bytes: int) -> None:
    """Set further keys until the server refuses one."""
    refusals: set[str] = set()
    while not refusals:
        first = client.incr("filled", 200) - 200
        pipeline = client.pipeline(transaction=False)
        for number in range(first, first + 200):
            pipeline.set(f"fill:{number}", bytes(value_bytes))
        refusals = {str(r) for r in pipeline.execute(raise_on_error=False) if r is not True}
    assert refusals == {REFUSAL}


@pytest.mark.long
def test_a_node_grows_by_maxmemory_and_no_more(tmp_path: Path) -> None:
    extra = {"node": 'maxmemory = "200mb"'}
    with running_cluster(tmp_path, 1, shards=2, groups=4, extra=extra) as cluster:
        client = connect(cluster[1].client_port)
        before = resident_bytes(cluster[1])

        def is_full() -> bool:
            # What a snapshot took is free again when it is done: then a little more fits.
            try:
                fill(client, 2000)
            except redis.OutOfMemoryError:
                return all(is_refused(client, command) for command in GROWING)
            return False

        def seen_when_full() -> tuple[int, dict[str, Any]] | None:
            """Return the growth and INFO, if the node's last look saw the same processes."""
            if not is_full():
                return None
            sizes = [resident_bytes(cluster[1]), int(cluster[1].metric("rafter_memory_bytes"))]
            info = client.info("memory")
            sizes += [int(cluster[1].metric("rafter_memory_bytes")), resident_bytes(cluster[1])]
            is_steady = max(sizes) - min(sizes) < 1 << 20 and is_refused(client, GROWING[0])
            return (sizes[0] - before, info) if is_steady else None

        is_full()  # the deadline is for settling, not for the first 100,000 writes
        grown, info = wait_for(seen_when_full, "everything that needs memory is refused", 60)
        assert 0.9 * MAX_BYTES <= grown <= 1.1 * MAX_BYTES
        assert abs(info["used_memory"] - grown) <= 0.1 * grown
        assert (info["maxmemory"], info["maxmemory_policy"]) == (MAX_BYTES, "noeviction")
        assert client.config_get("maxmemory") == {"maxmemory": str(MAX_BYTES)}
        # Reads, and what makes room, go on.
        assert client.get("fill:1") == bytes(2000)
        assert client.expire("fill:1", 100)
        assert client.delete(*(f"fill:{number}" for number in range(20_000))) == 20_000
        wait_for(lambda: not is_refused(client, GROWING[0]), "there is room again", 5)
        client.close()


@pytest.mark.long
def test_followers_with_less_memory_than_their_leaders_count_too(tmp_path: Path) -> None:
    small = {2: {"node": 'maxmemory = "60mb"'}}
    commands = [f"SET {key} x" for key in "abcdefgh"]  # all groups, which all have a replica there
    with running_cluster(tmp_path, 3, groups=3, extra_of_node=small) as cluster:
        client = connect(cluster[1].client_port)
        before = resident_bytes(cluster[2])

        def is_full() -> bool:
            try:
                fill(client, 10_000)
            except redis.OutOfMemoryError:
                return all(is_refused(client, command) for command in commands)
            return False

        wait_for(is_full, "all groups refuse", 60)
        assert resident_bytes(cluster[2]) - before <= 100 << 20
        wait_for(lambda: len({node.metric("rafter_keys") for node in cluster}) == 1, "equal", 10)
        client.flushall()
        wait_for(lambda: not any(is_refused(client, c) for c in commands), "all accept", 10)
        client.close()
