"""What `rafterd recover` says and asks, and what it refuses."""

from __future__ import annotations

import os
import socket
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from rafter_storage.data_directory import DataDirectory
from rafter_storage.file_system import REAL_FILE_SYSTEM
from rafterd.main import main
from rafterd.recovery import command
from tests.daemon.recovery.stopped_node import make_config, make_node, usual_logs
from tests.support import warm
from tests.support.ports import free_ports

ALONE = "Node 1 is the only member of all groups"


class Bench:
    """The data of node 1, and the command for it."""

    def __init__(self, directory: Path, groups: set[int] | None = None) -> None:
        self.data = directory / "data"
        self.ports = free_ports(30)
        nodes = [f"{node}@127.0.0.1:{self.ports + 10 * (node - 1)}" for node in (1, 2, 3)]
        self.settings = {
            "node.data_dir": str(self.data),
            "node.shards": "2",
            "cluster.groups": "3",
            "cluster.initial": ",".join(nodes),
            "peer.listen": f"127.0.0.1:{self.ports}",
            "storage.segment_bytes": str(1 << 20),
            "client.value_bytes_max": "65536",
        }
        config = make_config(self.data)
        logs = usual_logs(config)
        make_node(config, REAL_FILE_SYSTEM, {g: logs[g] for g in groups or logs})

    def run(self, *options: str, answers: str = "", **settings: str) -> Result:
        """Run the command, with an answer on each line."""
        changed = {key.replace("__", "."): value for key, value in settings.items()}
        words = [f"--set={key}={value}" for key, value in (self.settings | changed).items()]
        return CliRunner().invoke(main, ["recover", *words, *options], answers, prog_name="rafterd")

    def layouts(self) -> list[str]:
        return [path.name for path in self.data.glob("shards-*")]


@pytest.fixture
def bench(tmp_path: Path) -> Bench:
    return Bench(tmp_path)


@pytest.fixture
def terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(command, "_is_terminal", lambda: True)


def test_a_dry_run_reports_each_group_and_changes_nothing(bench: Bench) -> None:
    result = bench.run("--dry-run")
    assert result.exit_code == 0, result.output
    rows = [line.split() for line in result.stdout.splitlines()]
    assert ["1", "4", "7", "5", "2"] in rows
    assert "These nodes and their data are abandoned: 2, 3." in result.stdout
    assert bench.layouts() == ["shards-00001"]


def test_without_a_terminal_it_does_nothing_unless_told_to(bench: Bench) -> None:
    result = bench.run(answers="y\n")
    assert (result.exit_code, result.stdout) == (2, "")
    assert "it needs a terminal, or --yes" in result.stderr
    assert bench.run("--yes").exit_code == 0
    assert bench.layouts() == ["shards-00002"]
    verified = CliRunner().invoke(main, ["wal", "verify", str(bench.data)])
    assert verified.exit_code == 0, verified.output


@pytest.mark.usefixtures("terminal")
def test_it_prompts_and_follows_the_answer(bench: Bench) -> None:
    assert bench.run(answers="n\n").exit_code == 1
    assert bench.run(answers="").exit_code == 1
    assert bench.layouts() == ["shards-00001"]
    result = bench.run(answers="y\n")
    assert result.exit_code == 0
    assert result.stdout.count(ALONE) == 1
    assert bench.layouts() == ["shards-00002"]
    result = bench.run()
    assert (result.exit_code, result.stdout) == (0, f"{ALONE} already: start it.\n")


@pytest.mark.usefixtures("terminal")
def test_missing_groups_are_listed_and_need_a_separate_confirmation(tmp_path: Path) -> None:
    bench = Bench(tmp_path, {0, 1, 3})
    result = bench.run("--yes")
    assert result.exit_code == 1
    assert ["2", "-", "-", "-", "-"] in [line.split() for line in result.stdout.splitlines()]
    assert "Group 2 (slots 5461 to 10921) has no data here, and begins empty." in result.stdout
    assert "nothing was changed; use --force to proceed anyway" in result.stderr
    assert bench.run(answers="n\n").exit_code == 1
    assert bench.layouts() == ["shards-00001"]
    assert bench.run(answers="y\ny\n").exit_code == 0


def test_a_damaged_group_recovers_from_its_readable_part(bench: Bench) -> None:
    log = next(bench.data.glob("shards-00001/00001/wal/*.log"))
    data = log.read_bytes()
    log.write_bytes(data.replace(b"5/4", b"5/9"))  # the payload of an entry of group 1
    result = bench.run("--yes")
    assert result.exit_code == 1
    assert "Group 1 (slots 0 to 5460) is damaged here, and begins empty: " in result.stdout
    assert bench.run("--yes", "--force").exit_code == 0
    assert bench.run("--yes").stdout == f"{ALONE} already: start it.\n"


def test_a_reachable_peer_is_an_objection(bench: Bench) -> None:
    with socket.create_server(("127.0.0.1", bench.ports + 10)):
        result = bench.run("--yes")
    assert result.exit_code == 1
    assert f"Node 2 answers at 127.0.0.1:{bench.ports + 10}. Stop it first" in result.stdout
    assert bench.run("--yes", "--force").exit_code == 0


def test_a_running_node_and_the_data_of_another_one_are_refused(bench: Bench) -> None:
    directory = DataDirectory.acquire(bench.data)
    result = bench.run("--yes")
    assert result.exit_code == 1
    assert "is in use by process" in result.stderr
    directory.release()
    result = bench.run("--yes", cluster__name="other")
    assert result.exit_code == 1
    assert 'cluster.name is "other", but' in result.stderr


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can work as another user")
def test_root_leaves_the_data_to_the_user_of_the_service(tmp_path: Path) -> None:
    """As under systemd, the way to the data is closed to that user."""
    (tmp_path / "private").mkdir(0o700)
    state = tmp_path / "private" / "rafterd"
    bench = Bench(state)
    for path in (state, *state.rglob("*")):
        os.chown(path, 12345, 12345)
    words = [f"--set={key}={value}" for key, value in bench.settings.items()]
    done = warm.run("rafterd.main", "recover", *words, "--yes")
    assert done.returncode == 0, done.stderr
    assert bench.layouts() == ["shards-00002"]
    assert {path.stat().st_uid for path in bench.data.rglob("*")} == {12345}
