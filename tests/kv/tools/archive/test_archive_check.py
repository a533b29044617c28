"""Damage costs the moments that it leads to, and no other."""

from __future__ import annotations

from pathlib import Path

import pytest

from rafter_core.sessions.batch import (
    Batch,
    pack_after_chunks,
    pack_chunk,
    pack_commands,
    pack_payload,
)
from rafter_kv.data.machine.effects import pack_effects
from rafter_kv.tools.archive.archive_check import ArchiveCheck, find_flushes, open_restore_point
from rafter_kv.tools.backup.blocks import BackupError
from tests.kv.tools.archive.archives import HOUR_MS, archiving, damage, names_of_marks, restored
from tests.kv.tools.cli.logged_cluster import LoggedCluster, opened


@pytest.fixture
def directory(cluster: LoggedCluster, tmp_path: Path) -> Path:
    """An archive with two full copies, and three moments behind each."""
    with archiving(cluster, tmp_path) as archiver:
        for number in range(6):
            cluster.write(1 + number % 2, b"RPUSH list %d" % number)
            if number == 3:
                cluster.now_ms += HOUR_MS
            archiver.step()
    return tmp_path


def lost(directory: Path) -> list[tuple[int, bool]]:
    return [
        (stretch.moments, stretch.is_lost)
        for stretch in ArchiveCheck(opened(directory)).stretches()
    ]


def test_a_valid_archive_is_one_continuous_range(directory: Path) -> None:
    check = ArchiveCheck(opened(directory))
    (stretch,) = check.stretches()
    pieces = [*opened(directory).chunks]
    assert (stretch.first_ms, stretch.last_ms) == (pieces[0], pieces[-1])
    assert (stretch.moments, stretch.is_lost) == (6, False)
    assert stretch.longest_ms >= HOUR_MS
    assert check.damages == []


@pytest.mark.slow
@pytest.mark.parametrize("is_missing", [False, True])
def test_a_lost_chunk_loses_the_restore_points_up_to_the_next_copies(
    directory: Path, is_missing: bool
) -> None:
    folder = opened(directory)
    second_ms, second = [*folder.chunks.items()][1]
    if is_missing:
        (directory / second).unlink()
        assert lost(directory) == [(1, False), (1, True), (3, False)]
    else:
        damage(directory / second)
        assert lost(directory) == [(1, False), (2, True), (3, False)]
        with pytest.raises(BackupError, match=rf"{second}: bytes .* does not match its checksum"):
            open_restore_point(opened(directory), second_ms)


def test_older_copies_serve_when_the_newest_are_damaged(
    cluster: LoggedCluster, directory: Path
) -> None:
    folder = opened(directory)
    damage(directory / folder.copies[folder.newest_copies_ms][2])
    assert lost(directory) == [(6, False)]
    assert restored(directory) == cluster.expected(names_of_marks(cluster)[-1])
    damage(directory / folder.copies[next(iter(folder.copies))][1])
    assert lost(directory) == [(6, True)]
    with pytest.raises(BackupError, match=r"-2\.copy: bytes"):
        open_restore_point(opened(directory), None)


def test_missing_restore_points_are_reported(
    directory: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    with pytest.raises(BackupError, match=r"the archive begins at 2023-11-14 22:13:20.002 UTC"):
        open_restore_point(opened(directory), 5)
    with pytest.raises(BackupError, match="the archive is missing"):
        open_restore_point(opened(tmp_path_factory.mktemp("empty")), None)


def entry(timestamp_ms: int, *command: bytes) -> bytes:
    return pack_payload(timestamp_ms, [Batch(1, 1, 1, 1, [[*command]])])


def test_flushes_are_found_in_batches_scripts_and_chunks_but_not_in_values() -> None:
    large = [[b"@5", b"FLUSHDB"]]
    blob = pack_commands(large)
    log = [
        b"",
        pack_chunk(1, 70, b"the log begins within a large batch"),
        entry(2, b"SET", b"FLUSHALL", b"FLUSHDB"),
        entry(3, b"FLUSHALL"),
        entry(4, b"FLUSHALL"),
        entry(5, *pack_effects(5, None, None, [pack_commands([[b"FLUSHDB"]])])),
        pack_chunk(6, 0, blob[:-4]),
        pack_chunk(6, len(blob) - 4, blob[-4:]),
        pack_after_chunks(7, Batch(1, 1, 1, 1, [*large])),
    ]
    assert find_flushes(log) == {
        "FLUSHALL": 3,
        "FLUSHDB of database 0": 5,
        "FLUSHDB of database 5": 7,
    }
