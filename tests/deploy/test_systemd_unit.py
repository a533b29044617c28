"""The systemd unit, as systemd itself judges it."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from rafterd.config.loading import load_config
from rafterd.multiraft.settings import SHARDS_MAX
from rafterd.multiraft.snapshot import service as snapshots
from rafterd.shard.control import ShardLinks
from tests.daemon.supervised_node import descriptors_of

ASYNCIO_THREADS_MAX = 32
UV_THREADS = 4
CONFIGURATION = Path(__file__).parents[2] / "deploy" / "rafterd.toml"
UNIT = Path(__file__).parents[2] / "deploy" / "rafterd.service"

needs_systemd_analyze = pytest.mark.skipif(
    shutil.which("systemd-analyze") is None, reason="systemd-analyze is not installed"
)


def analyze(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        ["systemd-analyze", *arguments], capture_output=True, text=True, check=False
    )


@needs_systemd_analyze
def test_the_unit_verifies_without_warnings(tmp_path: Path) -> None:
    text = UNIT.read_text(encoding="utf-8")
    assert text.count("ExecStart=/opt/rafter/bin/rafterd ") == 1
    copy = tmp_path / UNIT.name
    copy.write_text(text.replace("/opt/rafter/bin/rafterd", sys.executable), encoding="utf-8")
    result = analyze("verify", str(copy))
    assert (result.returncode, result.stdout + result.stderr) == (0, "")


@needs_systemd_analyze
def test_the_backup_units_verify_without_warnings(tmp_path: Path) -> None:
    for name in (path.name for path in UNIT.parent.glob("rafter-*")):
        text = (UNIT.parent / name).read_text(encoding="utf-8")
        copy = tmp_path / name
        copy.write_text(text.replace("/opt/rafter/bin/rafter-cli", sys.executable))
    result = analyze("verify", *map(str, sorted(tmp_path.iterdir())))
    assert (result.returncode, result.stdout + result.stderr) == (0, "")


@needs_systemd_analyze
def test_the_unit_is_hardened() -> None:
    result = analyze("security", "--offline=true", "--threshold=20", str(UNIT))
    exposure = re.search(r"Overall exposure level for \S+: ([0-9.]+)", result.stdout)
    assert exposure is not None, result.stdout + result.stderr
    assert float(exposure[1]) <= 2.0
    assert result.returncode == 0


def test_the_unit_notifies_and_runs_as_a_user_of_its_own() -> None:
    lines = UNIT.read_text(encoding="utf-8").splitlines()
    for line in ("Type=notify", "DynamicUser=yes", "StateDirectory=rafterd", "KillMode=mixed"):
        assert line in lines


def test_the_unit_is_not_given_up_when_starts_fail_for_a_while() -> None:
    head, _, _ = UNIT.read_text(encoding="utf-8").partition("[Service]")
    assert "StartLimitIntervalSec=0" in head.splitlines()


def test_an_oom_kill_of_one_shard_spares_the_others() -> None:
    # By default the service manager would stop the whole node.
    assert "OOMPolicy=continue" in UNIT.read_text(encoding="utf-8").splitlines()


def bound(name: str) -> int:
    """Return a number that the unit sets."""
    (text,) = re.findall(rf"^{name}=(\d+)$", UNIT.read_text(encoding="utf-8"), re.MULTILINE)
    return int(text)


def test_the_unit_has_room_for_the_largest_node() -> None:
    largest = {"node.shards": str(SHARDS_MAX), "snapshot.transfers_max": "64"}
    config = load_config(overrides=largest).config
    # Of a shard: its loop, the flusher, those of snapshots, the helpers of asyncio and uv.
    transfers = 2 * config.snapshot.transfers_max
    threads = 2 + snapshots.THREADS + transfers + ASYNCIO_THREADS_MAX + UV_THREADS
    assert bound("TasksMax") >= 1 + config.node.shards * threads
    # The supervisor holds both ends of all links between shards when it starts the first.
    ends = ShardLinks("auto").make()
    descriptors = sum(len(descriptors_of(end)) for end in ends)
    for end in ends:
        end.close()
    links = config.node.shards * (config.node.shards - 1) // 2
    assert bound("LimitNOFILE") >= 2 * links * descriptors
    assert bound("LimitNOFILE") >= 2 * (config.client.connections_max + config.peer.connections_max)


def test_output_without_a_priority_is_logged_as_an_error() -> None:
    assert "SyslogLevel=err" in UNIT.read_text(encoding="utf-8").splitlines()
