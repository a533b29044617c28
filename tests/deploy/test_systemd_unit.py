"""The systemd unit, as systemd itself judges it."""

import re
import shutil
import subprocess
import sys
import sysconfig
import tomllib
from pathlib import Path

import pytest
from click.testing import CliRunner

from rafter_transport.limits import SPARE_CONNECTIONS
from rafterd.config.loading import load_config
from rafterd.main import main
from rafterd.multiraft.settings import SHARDS_MAX
from rafterd.multiraft.snapshot import service as snapshots
from rafterd.offline_tools.units import UNITS
from rafterd.shard.control import ShardLinks
from tests.cluster.manual import example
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
def test_the_other_units_verify_without_warnings(tmp_path: Path) -> None:
    for name in (path.name for path in UNIT.parent.glob("rafter-*")):
        text = (UNIT.parent / name).read_text(encoding="utf-8")
        copy = tmp_path / name
        copy.write_text(re.sub(r"/opt/rafter/bin/\S+", sys.executable, text))
    result = analyze("verify", *map(str, sorted(tmp_path.iterdir())))
    assert (result.returncode, result.stdout + result.stderr) == (0, "")


@pytest.mark.slow
@needs_systemd_analyze
@pytest.mark.parametrize(
    ("name", "disk"),
    [
        ("rafterd", "/var/lib/private/rafterd"),
        ("rafterd", "/var/lib/private/rafterd/data"),
        ("rafter-backup", "/var/lib/private/rafter-backup"),
        ("rafter-archive", "/var/lib/private/rafter-archive"),
        ("rafter-drill", "/var/lib/private/rafter-backup"),
        ("rafter-drill", "/var/cache/private/rafter-drill"),
    ],
)
def test_a_unit_does_not_start_without_its_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, disk: str
) -> None:
    mount = disk[1:].replace("-", r"\x2d").replace("/", "-") + ".mount"
    (tmp_path / mount).write_text(f"[Mount]\nWhat=tmpfs\nType=tmpfs\nWhere={disk}\n")
    text = (UNIT.parent / f"{name}.service").read_text(encoding="utf-8")
    (copy := tmp_path / f"{name}.service").write_text(re.sub(r"/opt/rafter/bin/\S+", "true", text))
    monkeypatch.setenv("SYSTEMD_LOG_LEVEL", "debug")  # prints the dependencies
    result = analyze("verify", str(copy))
    assert f"Requires: {mount} " in result.stdout, result.stdout


@needs_systemd_analyze
@pytest.mark.parametrize("unit", [UNIT, UNIT.with_name("rafter-gateway.service")])
def test_the_unit_is_hardened(unit: Path) -> None:
    result = analyze("security", "--offline=true", "--threshold=20", str(unit))
    exposure = re.search(r"Overall exposure level for \S+: ([0-9.]+)", result.stdout)
    assert exposure is not None, result.stdout + result.stderr
    assert float(exposure[1]) <= 2.0
    assert result.returncode == 0


def test_the_unit_notifies_and_runs_as_a_user_of_its_own() -> None:
    lines = UNIT.read_text(encoding="utf-8").splitlines()
    for line in (
        "Type=notify",
        "DynamicUser=yes",
        "StateDirectory=rafterd",
        "RuntimeDirectory=rafterd",
        "KillMode=mixed",
    ):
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
    # Enough even if both ends of all links between shards are in transit at once.
    ends = ShardLinks("auto").make()
    descriptors = sum(len(descriptors_of(end)) for end in ends)
    for end in ends:
        end.close()
    links = config.node.shards * (config.node.shards - 1) // 2
    assert bound("LimitNOFILE") >= 2 * links * descriptors
    peers = SPARE_CONNECTIONS + 29 * config.node.shards  # of 30 such nodes
    assert bound("LimitNOFILE") >= 2 * (config.client.connections_max + peers)


def test_output_without_a_priority_is_logged_as_an_error() -> None:
    assert "SyslogLevel=err" in UNIT.read_text(encoding="utf-8").splitlines()


@pytest.mark.slow
@needs_systemd_analyze
def test_the_printed_units_verify_with_the_guides_settings_for_tls(tmp_path: Path) -> None:
    drop_in = example("backup", "[Service]\nLoadCredential")
    assert {*UNITS} == {path.name for path in UNIT.parent.glob("rafter*.[st][ei]*")}
    packaged = tomllib.loads((UNIT.parents[1] / "pyproject.toml").read_text())["tool"]["hatch"]
    for name in UNITS:
        assert f"deploy/{name}" in packaged["build"]["targets"]["wheel"]["shared-data"]
        text = CliRunner().invoke(main, ["unit", name]).stdout
        if "/rafter-cli " in text:
            assert all(f"#{line}\n" in text for line in drop_in.splitlines()[1:3])
            text += drop_in
        # The tests may run without an installation.
        (tmp_path / name).write_text(re.sub(r"(?m)^(Exec\w+=)\S+/rafter\S+", r"\1true", text))
    assert f"ExecStart={sysconfig.get_path('scripts')}/rafterd " in (
        CliRunner().invoke(main, ["unit"]).stdout
    )
    result = analyze("verify", *map(str, sorted(tmp_path.iterdir())))
    assert (result.returncode, result.stdout + result.stderr) == (0, "")


def test_a_reload_fails_before_its_signal_if_the_next_start_would(tmp_path: Path) -> None:
    check, signal = re.findall(r"(?m)^ExecReload=(.+)$", UNIT.read_text(encoding="utf-8"))
    assert "kill -HUP" in signal
    file = tmp_path / "rafterd.toml"
    check = check.replace("/etc/rafterd/rafterd.toml", str(file))
    _, *arguments = check.replace("/var/lib/rafterd", str(tmp_path)).split()

    def exit_code(text: str, **variables: str) -> int:
        file.write_text(f'[node]\ndata_dir = "{file}"\n{text}')  # the unit overrides it
        return CliRunner().invoke(main, arguments, env=variables).exit_code

    assert exit_code("") == 0
    assert exit_code("shardz = 1") == 2
    assert exit_code("", RAFTERD_CLIENT__REQUIREPASS_FILE=str(tmp_path / "missing")) == 2
