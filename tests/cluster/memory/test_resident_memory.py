"""A node grows by at most 4/3 of maxmemory when its data moves or changes its shape."""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.kit import Node, running_cluster
from tests.cluster.resident import catch_up_by_snapshot, resident_bytes
from tests.cluster.workload import connect
from tests.support.waiting import wait_for

MIB = 1 << 20
LIMIT_BYTES = 100 * MIB
DATA_BYTES = 64 * MIB


class Limited:
    """A node with a memory limit, and a client."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.client: Any = connect(node.client_port, seconds=60.0)
        self._empty_bytes = 0
        self._empty_bytes = self.growth("VmRSS")
        self.peak_bytes = 0

    def growth(self, field: str) -> int:
        return resident_bytes(self.node, field) - self._empty_bytes

    def sample(self) -> int:
        now_bytes = self.growth("VmRSS")
        self.peak_bytes = max(self.peak_bytes, now_bytes)
        return now_bytes

    def replace(self, old_bytes: int, new_bytes: int) -> None:
        """Replace all values of one size with as much data of another, in a scattered order."""
        for part in range(256):
            if old_bytes:
                self.client.delete(*_keys(old_bytes)[part::256])
            keys = _keys(new_bytes)
            written = keys[part * len(keys) // 256 : (part + 1) * len(keys) // 256]
            self.client.mset({key: os.urandom(new_bytes) for key in written})
            self.sample()

    def check(self) -> None:
        print(f"peak growth: {self.peak_bytes / MIB:.0f} MiB")  # noqa: T201 - a measurement
        assert self.peak_bytes <= LIMIT_BYTES * 4 / 3
        wait_for(lambda: self.sample() <= LIMIT_BYTES * 9 / 8, "freed memory is returned")
        assert self.client.set("one", "more")


def _keys(size_bytes: int) -> range:
    return range(size_bytes << 24, (size_bytes << 24) + DATA_BYTES // (size_bytes + 30))


@pytest.fixture
def limited(tmp_path: Path, shards: int) -> Iterator[Limited]:
    extra = {"node": f"maxmemory = {LIMIT_BYTES}"}
    with running_cluster(tmp_path, 1, shards=shards, groups=1, extra=extra) as cluster:
        subject = Limited(cluster[1])
        with subject.client:
            yield subject


@pytest.mark.parametrize("shards", [1])
@pytest.mark.parametrize(
    "sizes",
    [
        (20_000, 1500, 200_000),
        pytest.param((200, 20_000, 200), marks=pytest.mark.long),
        pytest.param((3000, 200_000, 500, 3000), marks=pytest.mark.long),
    ],
)
def test_memory_follows_a_change_of_value_sizes(limited: Limited, sizes: tuple[int, ...]) -> None:
    for old_bytes, new_bytes in zip((0, *sizes), sizes, strict=False):
        limited.replace(old_bytes, new_bytes)
        limited.check()


@pytest.mark.long
@pytest.mark.timeout(400)
@pytest.mark.parametrize("shards", [2])
@pytest.mark.parametrize("size_bytes", [300, 3000, 20_000])
def test_memory_follows_a_reshard(limited: Limited, size_bytes: int) -> None:
    def final_state() -> dict[bytes, object] | None:
        limited.sample()
        reply = limited.client.execute_command("RAFTER.RESHARD", "STATE")
        state = dict(zip(reply[::2], reply[1::2], strict=True))
        return None if state[b"running"] else state

    limited.replace(0, size_bytes)
    for groups in (2, 1):
        limited.client.execute_command("RAFTER.RESHARD", groups)
        state = wait_for(final_state, "the slots have moved", 180)
        assert (state[b"active_groups"], state[b"error"]) == (groups, b"")
        limited.check()


@pytest.mark.long
def test_memory_follows_a_catch_up_by_snapshot(tmp_path: Path) -> None:
    extra = {"node": f"maxmemory = {LIMIT_BYTES}"}
    with running_cluster(tmp_path, 3, shards=1, groups=1, extra=extra) as cluster:
        leader = Limited(cluster[wait_for(lambda: cluster.leader_of(1), "a leader")])
        follower = Limited(cluster[leader.node.node % 3 + 1])
        with leader.client, follower.client:
            leader.replace(0, 20_000)
            catch_up_by_snapshot(follower.node, leader.node)
            follower.node.wait_ready()
            follower.peak_bytes = follower.growth("VmHWM")
            follower.client.connection_pool.disconnect()
            follower.check()


@pytest.mark.parametrize("shards", [1])
def test_the_survivors_of_many_lists_do_not_keep_the_memory_of_the_others(limited: Limited) -> None:
    messages = [b"%400d" % number for number in range(20)]
    for _ in range(20):
        pipeline = limited.client.pipeline(transaction=False)
        for key in range(350):
            pipeline.rpush(key, *messages)
        pipeline.execute()
    assert limited.sample() > 55 * MIB
    limited.client.delete(*[key for key in range(350) if key % 10])
    limited.client.config_set("maxmemory", 10 * MIB)  # so that the log's cache gives way
    wait_for(lambda: limited.sample() < 30 * MIB, "the gaps are returned", 60)
    assert limited.client.lrange(340, 0, -1) == 20 * messages
