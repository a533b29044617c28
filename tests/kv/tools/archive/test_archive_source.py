"""Logs and snapshots are read whatever the cluster does meanwhile."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from rafter_kv.client.client import Client
from rafter_kv.client.connection import ServerError, Unavailable
from rafter_kv.tools.archive import archive_source
from rafter_kv.tools.archive.archive_file import Position
from rafter_kv.tools.archive.archive_source import ArchiveSource, LogGone, SnapshotGone
from tests.kv.tools.cli.logged_cluster import LoggedCluster


@pytest.fixture
def cluster() -> Iterator[LoggedCluster]:
    with LoggedCluster() as running:
        for number in range(7):
            running.write(1, b"SET key%d %b" % (number, b"x" * 100))
        yield running


@pytest.fixture
def source(cluster: LoggedCluster) -> Iterator[ArchiveSource]:
    with Client([cluster.endpoint]) as client:
        made = ArchiveSource(client)
        made.look()
        yield made


@pytest.fixture(autouse=True)
def _impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(archive_source, "_PAUSE_SECONDS", 0.001)
    monkeypatch.setattr(archive_source, "PATIENCE_SECONDS", 0.2)


def test_barriers_have_a_time_in_the_past(cluster: LoggedCluster, source: ArchiveSource) -> None:
    mark = source.mark(2)
    assert mark.indexes == {number: group.commit for number, group in cluster.groups.items()}
    assert mark.moment_ms >= cluster.groups[1].machine.timestamp_ms
    with pytest.raises(ServerError, match="only 2 of 3 groups were asked"):
        source.mark(3)


def test_a_barrier_with_an_unknown_outcome_is_written_again(
    cluster: LoggedCluster, source: ArchiveSource
) -> None:
    execute = cluster.handlers[b"EXEC"]
    answers = [b"-BUSY Other transactions\r\n", b"-TIMEOUT unknown\r\n"]
    cluster.handlers[b"EXEC"] = lambda words: answers.pop() if answers else execute(words)
    assert source.mark(2).indexes[1] == cluster.groups[1].commit
    cluster.handlers[b"EXEC"] = lambda _: b"-NOPERM no\r\n"
    with pytest.raises(ServerError, match="NOPERM"):
        source.mark(2)


def test_entries_end_at_the_requested_index(cluster: LoggedCluster, source: ArchiveSource) -> None:
    entries = source.entries(1, Position(2, 1), 6)
    assert next(entries)
    cluster.refusals = [b"-TRYAGAIN this node does not lead group 1\r\n"] * 2
    assert next(entries)
    with pytest.raises(StopIteration) as stop:
        next(entries)
    assert stop.value.value.position == (6, 1)
    assert stop.value.value.ahead_ms == 7


def test_a_leader_that_has_not_committed_so_far_is_waited_for(source: ArchiveSource) -> None:
    with pytest.raises(Unavailable, match="the leader of group 1 does not know its commit index"):
        [*source.entries(1, Position(8, 1), 9)]


def test_entries_that_the_leader_lacks_are_read_elsewhere(
    cluster: LoggedCluster, source: ArchiveSource
) -> None:
    everything = b"".join(source.entries(1, Position(2, 1), 8))
    cluster.groups[1].cut_at_leader = 4
    assert b"".join(source.entries(1, Position(2, 1), 8)) == everything
    nodes = [command[2] for command in cluster.commands if command[0] == b"RAFTER.LOGPART"]
    assert nodes == [b"1", b"1", b"1", b"2", b"1"]


@pytest.mark.parametrize("since", [Position(2, 1), Position(7, 2), Position(8, 1)])
def test_a_gap_in_the_log_is_reported(
    cluster: LoggedCluster, source: ArchiveSource, since: Position
) -> None:
    cluster.groups[1].cut = 5
    with pytest.raises(LogGone, match="the log of group 1"):
        [*source.entries(1, since, 7)]


def test_a_snapshot_is_taken_and_read(cluster: LoggedCluster, source: ArchiveSource) -> None:
    snapshot = source.snapshot(1, 8)
    (found,) = cluster.groups[1].snapshots
    assert (snapshot.position, b"".join(snapshot.chunks)) == ((8, 1), found[2])
    cluster.write(1, b"SET a 1")
    assert source.snapshot(1, 9).position == (9, 1)


def test_a_node_is_reminded_of_a_snapshot_until_it_is_read(
    cluster: LoggedCluster, source: ArchiveSource, monkeypatch: pytest.MonkeyPatch
) -> None:
    snapshot = source.snapshot(1, 8)
    monkeypatch.setattr(archive_source, "KEEP_SECONDS", -1)
    reminder = [b"RAFTER.SNAPSHOTPART", b"1", b"1", b"8", b"-1"]
    source.now_ms()
    assert [*snapshot.chunks]
    source.now_ms()
    assert [[*each] for each in cluster.commands].count(reminder) == 1


def test_a_replaced_snapshot_is_reported(cluster: LoggedCluster, source: ArchiveSource) -> None:
    chunks = source.snapshot(1, 8).chunks
    assert next(chunks)
    cluster.write(1, b"SET a 1")
    cluster.groups[1].snapshots = []
    cluster.groups[1].take_snapshot()
    with pytest.raises(SnapshotGone, match="was replaced by a newer one"):
        next(chunks)
