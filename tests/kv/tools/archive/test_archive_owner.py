"""A second cluster, or a clone, with the folder of the first."""

from __future__ import annotations

from pathlib import Path

import pytest

from rafter_kv.client.client import Client
from rafter_kv.tools.archive.archive_owner import ForeignArchive
from rafter_kv.tools.archive.retention import prune_archive
from tests.kv.tools.archive.archives import HOUR_MS, Bench
from tests.kv.tools.cli.logged_cluster import LoggedCluster, opened


def contents(directory: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in directory.iterdir()}


@pytest.mark.slow
@pytest.mark.parametrize("is_clone", [False, True])
def test_a_foreign_archiver_changes_nothing_in_the_folder(bench: Bench, is_clone: bool) -> None:
    archiver = bench.archiver()
    archiver.step()
    records = bench.cluster.archives.records
    bench.cluster.now_ms += HOUR_MS
    archiver.step()
    (bench.directory / "rafter-20231114T231320.900Z.log.0a.partial").touch()
    before = contents(bench.directory)
    with LoggedCluster() as cluster, Client([cluster.endpoint]) as client:
        other = Bench(cluster, client, bench.directory)
        other.prune = lambda folder, is_time_up: prune_archive(folder, 1, 0, is_time_up)
        if is_clone:
            cluster.archives.follow(records)
            other.expire()
        else:
            cluster.incarnation = "00000000000000bb"
        with pytest.raises(ForeignArchive, match="another cluster"):
            other.archiver().step()
        assert "--take-over" in str(cluster.archives.rows()[0][b"error"])
    assert contents(bench.directory) == before
    assert archiver.step() is None


def test_a_running_archiver_stops_once_its_folder_is_taken_over(bench: Bench) -> None:
    archiver = bench.archiver()
    archiver.step()
    with LoggedCluster() as cluster, Client([cluster.endpoint]) as client:
        cluster.incarnation = "00000000000000bb"
        Bench(cluster, client, bench.directory).archiver().step(takes_over=True)
    bench.cluster.write(1, b"INCR n")
    with pytest.raises(ForeignArchive):
        archiver.step()
    assert len(opened(bench.directory).chunks) == 2
