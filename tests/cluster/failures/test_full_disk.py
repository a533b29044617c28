"""A node on a file system of its own that fills up, where the machine allows to mount an image."""

import contextlib
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis

from rafter_kv.client.cluster_status import parse_status
from tests.cluster.kit import Cluster
from tests.cluster.workload import connect
from tests.support.waiting import wait_for

IMAGE_BYTES = 320 << 20
TOLD = 'event="disk is full"'


@pytest.fixture(params=["btrfs", "xfs"])
def disk(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Path]:
    """Mount a new file system. On btrfs a write into allocated blocks takes new ones."""
    make = shutil.which(f"mkfs.{request.param}", path=f"{os.environ['PATH']}:/usr/sbin:/sbin")
    if make is None:
        pytest.skip(f"there is no mkfs.{request.param}")
    image, path = tmp_path / "image", tmp_path / "disk"
    with image.open("wb") as file:
        file.truncate(IMAGE_BYTES)
    subprocess.run([make, "-q", image], check=True, capture_output=True, timeout=30)
    path.mkdir()
    mounted = subprocess.run(["mount", "-o", "loop", image, path], capture_output=True, timeout=30)
    if mounted.returncode:
        pytest.skip(f"mounting is refused: {mounted.stderr.decode().strip()}")
    try:
        yield path
    finally:
        # The kernel may hold on to it for a moment after the last process has ended.
        wait_for(lambda: not subprocess.run(["umount", path], timeout=30).returncode, "unmounted")


def _fill(path: Path) -> None:
    with path.open("wb", buffering=0) as file:
        for size in (1 << 20, 4096):
            with contextlib.suppress(OSError):
                while True:
                    file.write(os.urandom(size))


def _is_refused(client: redis.Redis, written: list[str]) -> bool:
    name = f"k{len(written)}"
    try:
        client.set(name, name * 20_000)
    except redis.ResponseError as error:
        return "MISCONF" in str(error)
    except redis.TimeoutError:
        return False
    written.append(name)
    return False


def _has_all(client: redis.Redis, written: list[str]) -> bool:
    return client.mget(written) == [(name * 20_000).encode() for name in written]


def _status_says_so(client: redis.Redis) -> bool:
    reply: object = client.execute_command("RAFTER.STATUS")
    status = parse_status(reply)
    return bool(status.shards[0]["disk_full"])


def test_a_node_survives_a_full_disk_logs_it_once_and_recovers(tmp_path: Path, disk: Path) -> None:
    (tmp_path / "cluster").mkdir()
    (tmp_path / "cluster" / "n1").symlink_to(disk / "n1")
    extra = {"storage": "segment_bytes = 8388608"}
    cluster = Cluster(tmp_path / "cluster", 1, shards=1, groups=1, extra=extra)
    node, filler, written = cluster[1], disk / "filler", list[str]()
    try:
        cluster.start()
        client = connect(node.client_port)
        for _ in range(50):
            assert not _is_refused(client, written)
        pids = node.shard_pids()
        _fill(filler)
        wait_for(lambda: _is_refused(client, written), "writes are refused")
        wait_for(lambda: _status_says_so(client), "the status says so")
        assert _has_all(client, written)
        assert node.shard_pids() == pids
        client.close()
        # It starts on the full disk, too, or waits for room, and tells once.
        node.kill()
        before = node.log().count(TOLD)
        node.start()
        wait_for(lambda: node.log().count(TOLD) > before, "it is told")
        filler.unlink()
        node.wait_ready()
        client = connect(node.client_port)
        count = len(written)
        wait_for(lambda: _is_refused(client, written) or len(written) > count, "it answers")
        wait_for(lambda: not _is_refused(client, written), "writes are taken")
        assert _has_all(client, written)
        assert (before, node.log().count(TOLD)) == (1, 2)
        assert "shard gives up" not in node.log()
        client.close()
    finally:
        cluster.stop()
