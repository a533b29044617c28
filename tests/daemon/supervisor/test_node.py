"""What a node refuses before its first fork."""

import json
import os
import socket
import stat
from pathlib import Path

import pytest

from tests.daemon.supervised_node import open_log, vote
from tests.support import warm
from tests.support.ports import free_ports
from tests.support.waiting import DEADLINE_SECONDS


def start(tmp_path: Path, **settings: str) -> tuple[int, str]:
    """Run a node that must be refused; return (exit code, standard error)."""
    base = free_ports(10)
    overrides = {
        "node.data_dir": str(tmp_path / "data"),
        "node.shards": "1",
        "client.listen": f"127.0.0.1:{base}",
        "peer.listen": f"127.0.0.1:{base + 4}",
        "http.listen": f"127.0.0.1:{base + 9}",
        "log.level": "warning",
    } | {key.replace("__", "."): value for key, value in settings.items()}
    options = (f"{key}={value}" for key, value in overrides.items())
    result = warm.run(
        "tests.daemon.supervised_node", "misconfigured_alone", *options, timeout=DEADLINE_SECONDS
    )
    return result.returncode, result.stderr.decode()


def test_the_data_directory_is_created_private(tmp_path: Path) -> None:
    start(tmp_path)
    assert stat.S_IMODE((tmp_path / "data").stat().st_mode) == 0o700


@pytest.mark.slow
@pytest.mark.parametrize(
    ("changed", "named"),
    [
        ({"node__id": "2"}, "node.id is 2, but"),
        ({"cluster__name": "other"}, 'cluster.name is "other", but'),
        ({"cluster__groups": "9"}, "cluster.groups is 9, but"),
    ],
)
def test_a_directory_of_another_node_is_refused(
    tmp_path: Path, changed: dict[str, str], named: str
) -> None:
    start(tmp_path)
    status, errors = start(tmp_path, **changed)
    assert status == 1
    assert errors.startswith("rafterd: ")
    assert named in errors


@pytest.mark.slow
def test_node_shards_may_change_between_starts(tmp_path: Path) -> None:
    start(tmp_path)
    vote(tmp_path, 5, 0)
    _, errors = start(tmp_path, node__shards="3", log__level="info", log__format="json")
    told = [json.loads(line) for line in errors.splitlines()]
    (progress,) = [line for line in told if line["event"].endswith("groups are copied")]
    assert (progress["groups_done"], progress["groups_total"]) == (1, 1)
    (done,) = [line for line in told if line["event"] == "node.shards has changed"]
    assert (done["before"], done["now"]) == (1, 3)
    assert [path.name for path in (tmp_path / "data").glob("shards-*")] == ["shards-00002"]
    manager = open_log(tmp_path, 2, 5 % 3)
    assert manager.groups() == [5]
    manager.close()


@pytest.mark.slow
def test_a_damaged_log_keeps_its_number_of_shards_and_the_operator_is_told(tmp_path: Path) -> None:
    start(tmp_path)
    vote(tmp_path, 5, 0)
    (segment,) = (tmp_path / "data/shards-00001/00000/wal").glob("*.log")
    content = segment.read_bytes()
    segment.write_bytes(b"#" + content[1:])
    status, errors = start(tmp_path, node__shards="2")
    assert status == 1
    assert f"rafterd: node.shards cannot change from 1 to 2: {segment}" in errors
    assert "rafterd: nothing was changed; node.shards = 1 starts the node as before\n" in errors


@pytest.mark.slow
@pytest.mark.parametrize("shards", ["1", "2"])
def test_a_node_whose_log_was_emptied_is_refused_and_not_taken_for_a_new_one(
    tmp_path: Path, shards: str
) -> None:
    start(tmp_path)
    vote(tmp_path, 5, 0)
    wal = tmp_path / "data/shards-00001/00000/wal"
    for path in wal.iterdir():
        path.unlink()
    status, errors = start(tmp_path, node__shards=shards)
    assert status == 1
    assert errors.startswith(f"rafterd: {wal}: the log has no segment left")
    assert "restore them, or move the data directory away" in errors
    assert not list(wal.iterdir())


@pytest.mark.slow
def test_a_first_start_says_nothing_of_a_change_of_shards(tmp_path: Path) -> None:
    _, errors = start(tmp_path, node__shards="2", log__level="info")
    assert "shard started" in errors
    assert "node.shards has changed" not in errors
    for shard in range(2):
        manager = open_log(tmp_path, 1, shard)
        assert manager.groups() == []
        manager.close()


@pytest.mark.slow
def test_a_start_warns_of_a_timeout_above_that_of_clients(tmp_path: Path) -> None:
    _, errors = start(tmp_path, client__request_timeout_seconds="5")
    assert "client.request_timeout_seconds is 5" in errors
    _, errors = start(tmp_path)
    assert "client.request_timeout_seconds" not in errors


@pytest.mark.slow
def test_a_data_directory_may_be_reached_through_a_link(tmp_path: Path) -> None:
    (tmp_path / "elsewhere").mkdir(mode=0o700)
    (tmp_path / "data").symlink_to(tmp_path / "elsewhere")
    start(tmp_path)
    assert (tmp_path / "elsewhere/identity").exists()


@pytest.mark.slow
def test_a_directory_that_others_can_read_is_closed_to_them(tmp_path: Path) -> None:
    (tmp_path / "data").mkdir()
    os.chmod(tmp_path / "data", 0o755)
    start(tmp_path)
    assert stat.S_IMODE((tmp_path / "data").stat().st_mode) == 0o700


@pytest.mark.slow
@pytest.mark.parametrize(
    ("shards", "status", "reason"),
    [("0.5", 2, "node.shards: "), ("1", 1, "the port is in use by another process")],
)
def test_the_journal_gets_the_reason_of_a_failed_start_as_an_error(
    tmp_path: Path, shards: str, status: int, reason: str
) -> None:
    port = free_ports(4)
    journal = tmp_path / "journal"
    with socket.create_server(("127.0.0.1", port)), journal.open("wb") as stream:
        found = os.fstat(stream.fileno())
        process = warm.start(
            "rafterd.main",
            *("--data-dir", str(tmp_path / "data"), "--shards", shards),
            *("--client-listen", f"127.0.0.1:{port}", "--peer-listen", f"127.0.0.1:{port + 2}"),
            *("--http-listen", f"127.0.0.1:{port + 3}"),
            stderr=stream,
            environment=os.environ | {"JOURNAL_STREAM": f"{found.st_dev}:{found.st_ino}"},
        )
        assert process.wait(DEADLINE_SECONDS) == status
    (line,) = journal.read_text().splitlines()
    assert line.startswith("<3>rafterd: ")
    assert reason in line
