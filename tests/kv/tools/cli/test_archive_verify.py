"""`rafter-cli backup verify` and `restore` with the folder of an archive."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from rafter_kv.tools.archive.retention import dated_name
from rafter_kv.tools.backup.timestamps import Timestamp
from tests.kv.tools.archive.archives import archiving, damage, names_of_marks, restored
from tests.kv.tools.cli.kit import run
from tests.kv.tools.cli.logged_cluster import LoggedCluster, opened

NOWHERE = "127.0.0.1:1"


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[Path]:
    with LoggedCluster() as cluster, archiving(cluster, tmp_path) as archiver:
        for _ in range(3):
            cluster.write(1, b"RPUSH a 1")
            cluster.now_ms += 2_000
            archiver.step()
        yield tmp_path


@pytest.mark.slow
def test_the_restore_points_of_a_valid_archive_are_listed(directory: Path) -> None:
    done = run(NOWHERE, "backup", "verify", str(directory))
    assert (done.returncode, done.stderr) == (0, b"")
    assert done.stdout == (
        b"2023-11-14 22:13:22.002 UTC to 2023-11-14 22:13:26.006 UTC: 3 restore points, "
        b"2.0 s apart at most\n"
    )
    record = json.loads(run(NOWHERE, "backup", "verify", str(directory), "-o", "json").stdout)
    assert record["damages"] == []
    assert record["stretches"][0]["moments"] == 3


@pytest.mark.slow
def test_damage_is_reported_with_the_lost_restore_points(directory: Path) -> None:
    name = [*opened(directory).chunks.values()][1]
    damage(directory / name)
    done = run(NOWHERE, "backup", "verify", str(directory))
    assert done.returncode == 1
    first, last = done.stdout.splitlines()
    assert first == b"2023-11-14 22:13:22.002 UTC: 1 restore point"
    assert b"2 restore points lost: a required file is damaged or missing" in last
    assert f"{name}: bytes ".encode() in done.stderr
    assert done.stderr.endswith(b"has 1 damaged files; 2 of 3 restore points are lost\n")
    refused = run(NOWHERE, "restore", str(directory))
    assert refused.returncode == 1
    assert b"does not match its checksum; see rafter-cli backup verify " in refused.stderr


@pytest.mark.slow
def test_a_folder_without_an_archive_and_a_file_with_a_time_are_refused(tmp_path: Path) -> None:
    done = run(NOWHERE, "backup", "verify", str(tmp_path))
    assert done.stderr.endswith(b"the archive is missing or its first copy is incomplete\n")
    file = tmp_path / "file"
    file.touch()
    refused = run(NOWHERE, "restore", str(file), "--to", "2026-12-20T14:30")
    assert refused.returncode == 2
    assert b"--to requires an archive" in refused.stderr


@pytest.mark.slow
def test_a_flush_is_listed_once_with_the_time_that_undoes_it(
    cluster: LoggedCluster, tmp_path: Path
) -> None:
    with archiving(cluster, tmp_path) as archiver:
        cluster.write(1, b"SET a 1")
        archiver.step()
        for group in cluster.groups:
            cluster.write(group, b"FLUSHALL")
        archiver.step()
    _, line = run(NOWHERE, "backup", "verify", str(tmp_path)).stdout.decode().splitlines()
    assert line.startswith("FLUSHALL at 2023-11-14 ")
    to_ms = Timestamp().convert(line.split("'")[1], None, None)
    assert restored(tmp_path, to_ms) == cluster.expected(names_of_marks(cluster)[0])


def test_a_newer_backup_beside_an_archive_is_verified_too(directory: Path) -> None:
    name = dated_name(1_800_000_000_000)
    (directory / name).touch()
    done = run(NOWHERE, "backup", "verify", str(directory))
    assert b"3 restore points" in done.stdout
    assert (done.returncode, f"{name}: not a rafter backup".encode() in done.stderr) == (1, True)
