"""Snapshots for backups are consistent, read in chunks, and dropped when idle."""

from __future__ import annotations

import gc
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from rafter_kv.data.commands.images import RELEASE_OFFSET
from rafter_kv.data.machine.machine import KeyValueMachine
from rafterd.serving.backups import backup_images
from rafterd.serving.backups.backup_images import IDLE_SECONDS, PART_BYTES
from tests.daemon.serving.kit import VALUE, Shard
from tests.kv.data.machine.kit import image, read, write
from tests.support.garbage import uncollected


@pytest.fixture
def shard(tmp_path: Path) -> Iterator[Shard]:
    made = Shard(tmp_path)
    yield made
    made.images.close()


def test_an_image_is_read_in_parts_while_the_group_goes_on(shard: Shard) -> None:
    before = image(shard.machine)
    shard.keep()
    assert shard.lent == {1}
    write(shard.machine, shard.log, 20, b"SET a 2")
    shard.wait(lambda: not shard.lent)
    found = b""
    while True:
        part = shard.read(len(found))
        assert isinstance(part, list)
        data, size_bytes, is_complete, ahead_ms = part
        assert isinstance(data, bytes)
        assert (is_complete, ahead_ms) == (1, 7)
        assert len(data) <= PART_BYTES
        found += data
        if len(found) == size_bytes:
            break
    other = KeyValueMachine()
    other.recover_from_snapshot([found])
    assert read(other, 20, b"GET a", b"GET b") == [b"1", VALUE]
    assert len(found) < len(before), "without the sessions"
    assert shard.read(len(found)) == [b"", len(found), 1, 7]
    assert os.listdir(shard.directory) == [], "the file has no name"


def test_a_backup_holds_its_snapshot_until_it_releases_it_or_times_out(shard: Shard) -> None:
    shard.keep()
    shard.keep(b"other")
    assert str(shard.read(0, b"other")).startswith("-BUSY Another backup of this cluster")
    assert shard.read(RELEASE_OFFSET) == [b"", 0, 1, 0]
    assert str(shard.read(0)).startswith("-NOIMAGE ")
    shard.keep(b"other")
    shard.now_seconds += IDLE_SECONDS - 1
    shard.read(0, b"other")
    shard.now_seconds += IDLE_SECONDS - 1
    shard.images.poll()
    assert isinstance(shard.read(0, b"other"), list)
    shard.now_seconds += IDLE_SECONDS + 1
    shard.images.poll()
    assert str(shard.read(0, b"other")).startswith("-NOIMAGE ")


def test_a_group_stays_lent_while_the_next_backup_writes_its_image(shard: Shard) -> None:
    for name in (b"name", b"other"):
        shard.keep(name)
        if name == b"name":
            assert shard.read(RELEASE_OFFSET) == [b"", 0, 1, 0]
    shard.wait(lambda: not shard.lent)
    part = shard.read(0, b"other")
    assert part[2] == 1, "snapshots began again when this image was complete"
    assert shard.taken_back == 1


def test_an_image_that_would_fill_the_disk_is_refused(
    shard: Shard, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(backup_images, "FREE_BYTES_MIN", 1 << 60)
    shard.keep()
    shard.wait(lambda: not shard.lent)
    assert "are free on the disk of the node" in str(shard.read(0))


def test_a_dropped_image_leaves_no_reference_cycle(shard: Shard) -> None:
    with uncollected():
        shard.keep()
        shard.wait(lambda: not shard.lent)
        shard.images.close()
        assert gc.collect() == 0
