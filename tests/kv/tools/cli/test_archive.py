"""`rafter-cli archive` as a process: once, for ever, and killed in between."""

from __future__ import annotations

import json
import signal
from pathlib import Path

import pytest

from tests.kv.tools.archive.archives import names_of_marks, restored
from tests.kv.tools.cli.kit import environment, run
from tests.kv.tools.cli.logged_cluster import LoggedCluster, opened
from tests.support import warm
from tests.support.waiting import wait_for


@pytest.mark.slow
def test_once_archives_the_changes_and_prints_the_restore_point(
    cluster: LoggedCluster, tmp_path: Path
) -> None:
    cluster.write(1, b"SET a 1")
    first = run(cluster, "archive", str(tmp_path), "--once")
    assert first.stdout.startswith(b"archived up to 2023-11-14 22:13:20.002 UTC, "), first.stderr
    again = run(cluster, "archive", str(tmp_path), "--once")
    assert again.stdout == b"nothing has changed since 2023-11-14 22:13:20.002 UTC\n"
    cluster.write(2, b"SET b 1")
    done = run(cluster, "archive", str(tmp_path), "--once", "-o", "json")
    assert json.loads(done.stdout)["moment_ms"] == opened(tmp_path).newest_chunk_ms
    assert restored(tmp_path) == cluster.expected(names_of_marks(cluster)[-1])


@pytest.mark.slow
def test_old_copies_and_their_chunks_are_removed(cluster: LoggedCluster, tmp_path: Path) -> None:
    for _ in range(4):
        cluster.write(1, b"RPUSH a 1")
        cluster.now_ms += 3_600_000
        done = run(
            cluster, "archive", str(tmp_path), "--once", "--full-every", "0.5", "--keep", "2"
        )
        assert done.returncode == 0, done.stderr
    folder = opened(tmp_path)
    assert (len(folder.copies), len(folder.chunks)) == (2, 2)
    assert restored(tmp_path) == cluster.expected(names_of_marks(cluster)[-1])


@pytest.mark.slow
def test_recent_restore_points_stay_unless_keep_hours_says_otherwise(
    cluster: LoggedCluster, tmp_path: Path
) -> None:
    for options, expected in (((), 1), ((), 2), (("--keep-hours", "0"), 1)):
        cluster.write(1, b"RPUSH a 1")
        cluster.groups[1].cut = cluster.groups[1].commit
        run(cluster, "archive", str(tmp_path), "--once", "--keep", "1", *options)
        assert len(opened(tmp_path).copies) == expected


@pytest.mark.slow
def test_a_service_goes_on_after_faults_and_after_it_was_killed(
    cluster: LoggedCluster, tmp_path: Path
) -> None:
    archive, errors = tmp_path / "archive", tmp_path / "errors"
    archive.mkdir()

    def archived(count: int) -> bool:
        return len(opened(archive).chunks) >= count

    for number in (1, 2):
        cluster.write(1, b"RPUSH a 1")
        with errors.open("wb") as file:
            process = warm.start(
                "rafter_kv.cli", "archive", str(archive), "--every", "0.01",
                stderr=file, environment=environment(str(cluster.endpoint)),
            )  # fmt: skip
        wait_for(lambda: archived(2 * number - 1), "it is archived")  # noqa: B023
        cluster.refusals = [b"-ERR the log cannot be read\r\n"]
        cluster.write(1, b"RPUSH a 1")
        wait_for(lambda: archived(2 * number), "it is archived after a fault")  # noqa: B023
        wait_for(lambda: b"archiving resumed" in errors.read_bytes(), "it says so")
        assert b"the log cannot be read; trying again" in errors.read_bytes()
        process.kill()
        process.wait()
    assert restored(archive) == cluster.expected(names_of_marks(cluster)[-1])


def test_a_service_that_is_stopped_releases_its_lease(
    cluster: LoggedCluster, tmp_path: Path
) -> None:
    process = warm.start(
        "rafter_kv.cli", "archive", str(tmp_path), environment=environment(str(cluster.endpoint))
    )
    try:
        wait_for(lambda: any(row[b"restorable_ms"] for row in cluster.archives.rows()), "a step")
    finally:
        process.terminate()
    assert process.wait() == -signal.SIGTERM
    assert [record.holder for record in cluster.archives.records.values()] == [""]


@pytest.mark.slow
def test_an_unusable_folder_is_reported(cluster: LoggedCluster, tmp_path: Path) -> None:
    done = run(cluster, "archive", str(tmp_path / "missing"), "--once")
    assert done.returncode == 1
    assert done.stderr.endswith(b"missing cannot be used: No such file or directory\n")


@pytest.mark.slow
def test_the_folder_of_another_cluster_is_refused_until_it_is_taken_over(
    cluster: LoggedCluster, tmp_path: Path
) -> None:
    run(cluster, "archive", str(tmp_path), "--once")
    with LoggedCluster() as other:
        other.incarnation = "00000000000000bb"
        for option in ("--once", "--full"):
            done = run(other, "archive", str(tmp_path), option)
            assert (done.returncode, b"--take-over" in done.stderr) == (1, True)
        for option in ("--take-over", "--full"):
            assert run(other, "archive", str(tmp_path), option).returncode == 0
    assert len(opened(tmp_path).copies) == 3
    assert run(cluster, "archive", str(tmp_path), "--once").returncode == 1
