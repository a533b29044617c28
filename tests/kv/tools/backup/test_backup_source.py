"""Images are read from whichever node keeps them, whatever the cluster does meanwhile."""

from __future__ import annotations

from collections.abc import Iterator
from types import SimpleNamespace

import pytest

from rafter_kv.client.client import Client
from rafter_kv.client.connection import ServerError, Unavailable
from rafter_kv.tools.backup import backup_source
from rafter_kv.tools.backup.backup_source import BackupSource
from tests.kv.tools.backup.backups import ClusterServer


@pytest.fixture
def server() -> Iterator[ClusterServer]:
    with ClusterServer({1: b"one" * 10, 2: b"", 3: b"three"}) as running:
        yield running


@pytest.fixture
def source(server: ClusterServer) -> Iterator[BackupSource]:
    with Client([server.endpoint]) as client, BackupSource(client) as made:
        yield made


@pytest.fixture(autouse=True)
def _impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backup_source, "_PAUSE_SECONDS", 0.001)
    monkeypatch.setattr(backup_source, "RETRY_SECONDS", 0.001)
    monkeypatch.setattr(backup_source, "PATIENCE_SECONDS", 0.2)


def test_snapshots_are_read_completely_and_released(
    server: ClusterServer, source: BackupSource
) -> None:
    assert source.prepare() == 1_700_000_000_123
    assert source.ahead_ms(1) == 7
    found = {group: b"".join(source.chunks(group)) for group in source.groups}
    assert found == server.images
    assert server.kept == {}
    assert source.groups == []


def test_a_snapshot_is_found_at_the_former_leader(
    server: ClusterServer, source: BackupSource
) -> None:
    server.places = {1: 3, 2: 1, 3: 2}
    source.prepare()
    assert b"".join(source.chunks(1)) == server.images[1]


def test_a_transaction_that_does_not_succeed_is_tried_again(
    server: ClusterServer, source: BackupSource
) -> None:
    server.refusals = [b"-BUSY Other transactions\r\n", b"-CLUSTERDOWN no leader\r\n"]
    source.prepare()
    server.refusals = [b"-TIMEOUT unknown\r\n"] * 10_000
    with pytest.raises(Unavailable):
        source.prepare()
    server.refusals = [b"-EXECABORT no\r\n"]
    with pytest.raises(ServerError, match="EXECABORT"):
        source.prepare()


def test_an_attempt_that_commits_late_does_not_block_even_the_last(
    server: ClusterServer, source: BackupSource, monkeypatch: pytest.MonkeyPatch
) -> None:
    names: list[bytes] = []
    # Each attempt takes 12 s, so the third ends after the patience has run out.
    clock = SimpleNamespace(monotonic=lambda: 12.0 * len(names), sleep=lambda _: None)
    monkeypatch.setattr(backup_source, "time", clock)

    def keep(arguments: list[bytes]) -> bytes:
        names.append(arguments[0])
        if len(names) > 2:  # the first attempt commits just before the third
            late = names[0] if len(names) == 3 else arguments[0]
            server.kept = dict.fromkeys(server.images, late) | server.kept
        return b"+QUEUED\r\n"

    monkeypatch.setattr(backup_source, "PATIENCE_SECONDS", 30)
    server.handlers[b"RAFTER.IMAGE"] = keep
    server.refusals = [b"-TIMEOUT unknown\r\n"] * 2
    source.prepare()
    assert server.kept == dict.fromkeys(server.images, names[3])


def test_an_attempt_that_commits_while_the_next_is_read_leaves_nothing(
    server: ClusterServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(backup_source, "PATIENCE_SECONDS", 30)
    server.refusals = [b"-TIMEOUT unknown\r\n"]
    with Client([server.endpoint]) as client, BackupSource(client) as source:
        source.prepare()
        assert b"".join(source.chunks(1)) == server.images[1]
        first = next(each[1] for each in server.commands if each[0] == b"RAFTER.IMAGE")
        server.kept[1] = first
    assert server.kept == {}


def test_a_transaction_without_an_answer_is_explained(
    server: ClusterServer, source: BackupSource
) -> None:
    server.refusals = [b"-TIMEOUT unknown\r\n"] * 10_000
    with pytest.raises(Unavailable, match=r"unknown.*locks of other transactions.*--timeout"):
        source.prepare()


@pytest.mark.parametrize("failures", [0, 2])
def test_a_concurrent_backup_is_reported_and_left_alone(
    server: ClusterServer, monkeypatch: pytest.MonkeyPatch, failures: int
) -> None:
    monkeypatch.setattr(backup_source, "PATIENCE_SECONDS", 30)
    server.refusals = [b"-TIMEOUT unknown\r\n"] * failures
    with Client([server.endpoint]) as client, BackupSource(client) as other:
        server.handlers[b"RAFTER.IMAGE"] = lambda _: b"+QUEUED\r\n"
        server.kept = dict.fromkeys(server.images, b"first")
        with pytest.raises(ServerError, match="BUSY Another backup"):
            other.prepare()
    assert server.kept == dict.fromkeys(server.images, b"first")


def test_a_backup_through_a_shard_port_is_refused(
    server: ClusterServer, source: BackupSource, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(backup_source, "PATIENCE_SECONDS", 30)
    server.answered = 2
    with pytest.raises(ServerError, match="only 2 of 3 groups"):
        source.prepare()


def test_a_merge_that_the_status_shows_late_is_not_blamed_on_the_port(
    server: ClusterServer, source: BackupSource, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(backup_source, "PATIENCE_SECONDS", 30)
    server.images = {1: b"merged"}
    server.stale = [[1, 2, 3]] * 14
    source.prepare()
    assert source.groups == [1]


def test_a_lost_image_ends_the_backup(server: ClusterServer, source: BackupSource) -> None:
    source.prepare()
    chunks = source.chunks(1)
    assert next(chunks)
    del server.kept[1]
    with pytest.raises(Unavailable, match="node 2 has lost its snapshot of group 1"):
        list(chunks)


def test_waiting_snapshots_are_kept_alive_meanwhile(
    server: ClusterServer, source: BackupSource, monkeypatch: pytest.MonkeyPatch
) -> None:
    source.prepare()
    before = server.asked[3]
    monkeypatch.setattr(backup_source, "KEEP_SECONDS", 0.0)
    list(source.chunks(1))
    assert server.asked[3] > before


@pytest.mark.parametrize("stale", [[1], [1, 2], [1, 2, 3]])
def test_slots_that_move_after_the_status_are_backed_up_where_they_are(
    server: ClusterServer, source: BackupSource, monkeypatch: pytest.MonkeyPatch, stale: list[int]
) -> None:
    monkeypatch.setattr(backup_source, "PATIENCE_SECONDS", 30)
    del server.images[2]
    server.leaders[4] = 0  # neither slots nor a leader
    server.stale = [stale]
    source.prepare()
    assert {group: b"".join(source.chunks(group)) for group in source.groups} == server.images
    assert server.kept == {}
