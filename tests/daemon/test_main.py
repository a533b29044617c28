import errno
import os
import re
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from rafter_kv.compilation import describe
from rafterd import __version__
from rafterd.main import main

ROOT = Path(__file__).parents[2]


def run(*arguments: str, env: dict[str, str] | None = None) -> Result:
    return CliRunner().invoke(main, arguments, env=env or {}, prog_name="rafterd")


def test_the_version_is_the_packages() -> None:
    assert run("--version").output.splitlines() == [f"rafterd, version {__version__}", describe()]


@pytest.fixture(autouse=True)
def elsewhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run where there are no data: `config check` looks whose they are."""
    monkeypatch.chdir(tmp_path)


def test_config_check_accepts_the_example_of_deploy() -> None:
    path = ROOT / "deploy" / "rafterd.toml"
    result = run("config", "check", str(path))
    assert (result.exit_code, result.stdout) == (0, f"{path}: ok\n")
    # Somebody else may use its ports on the machine that runs the tests.
    assert [line for line in result.stderr.splitlines() if "cannot listen on" not in line] == []


def test_config_check_refuses_what_a_start_would_refuse(tmp_path: Path) -> None:
    path = tmp_path / "tls.toml"
    path.write_text('[client]\ntls_certificate = "no.crt"\ntls_key = "no.key"\n')
    result = run("config", "check", str(path))
    assert (result.exit_code, result.stdout) == (2, "")
    assert f"rafterd: {path}: client.tls_certificate = no.crt: cannot be read: No" in result.stderr


def test_config_show_names_a_variable_that_sets_nothing() -> None:
    result = run("config", "show", env={"RAFTERD_NODE_ID": "3"})
    assert "RAFTERD_NODE_ID is ignored; did you mean RAFTERD_NODE__ID?" in result.stderr
    assert tomllib.loads(result.stdout)["node"]["id"] == 1


def test_config_check_warns_of_a_timeout_above_that_of_clients(tmp_path: Path) -> None:
    path = tmp_path / "patient.toml"
    path.write_text("[client]\nrequest_timeout_seconds = 5\n")
    result = run("config", "check", str(path))
    assert result.exit_code == 0
    assert f"{path}: warning: client.request_timeout_seconds is 5" in result.output
    assert f"{path}: ok\n" in result.output


def test_config_check_warns_of_a_file_that_sets_nothing(tmp_path: Path) -> None:
    path = tmp_path / "n1.toml"
    path.write_text("# [node]\n")
    done = run("config", "check", str(path))
    assert done.exit_code == 0
    assert f"{path}: warning: it sets nothing, so it configures a single node" in done.stderr


def test_config_check_looks_at_the_file_alone(tmp_path: Path) -> None:
    path = tmp_path / "good.toml"
    path.write_text("[node]\nid = 3\n")
    assert run("config", "check", str(path), env={"RAFTERD_NODE__ID": "x"}).exit_code == 0


def test_config_check_warns_of_what_it_accepts(tmp_path: Path) -> None:
    path = tmp_path / "open.toml"
    path.write_text('[client]\nlisten = "10.0.0.1:7379"\ninsecure = true\n')
    result = run("config", "check", str(path))
    assert (result.exit_code, result.stdout) == (0, f"{path}: ok\n")
    assert result.stderr.startswith(f"{path}: warning: client.listen is 10.0.0.1:7379: ")


def test_a_wrong_configuration_exits_with_two_and_names_everything(tmp_path: Path) -> None:
    path = tmp_path / "bad.toml"
    path.write_text('[node]\nid = 0\n[log]\nlevel = "x"\n')
    for arguments in (("config", "check", str(path)), ("--config", str(path))):
        result = run(*arguments)
        assert result.exit_code == 2
        lines = result.output.splitlines()
        assert len(lines) == 2
        assert lines[0].startswith(f"rafterd: {path}:2: node.id: found 0; allowed:")


@pytest.mark.parametrize("arguments", [("--config",), ("config", "check")])
def test_a_configuration_that_may_not_be_read_is_refused_in_one_line(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, arguments: tuple[str, ...]
) -> None:
    path = tmp_path / "of-root.toml"
    path.touch()

    def refuse(*_arguments: object) -> None:
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES))

    # Modes of files do not keep root out, who may be running this.
    monkeypatch.setattr(os, "access", lambda *_arguments, **_options: False)
    monkeypatch.setattr(Path, "open", refuse)
    result = run(*arguments, str(path))
    assert result.exit_code == 2
    assert result.stderr == f"rafterd: {path}: cannot be read: Permission denied\n"


def test_config_show_prints_what_is_in_effect(tmp_path: Path) -> None:
    path = tmp_path / "node.toml"
    path.write_text("[node]\nid = 3\nshards = 2\n")
    arguments = ("config", "show", "--config", str(path), "--set", "log.level=debug")
    result = run(*arguments, env={"RAFTERD_NODE__DRAIN_SECONDS": "1"})
    shown = tomllib.loads(result.output)
    assert shown["node"]["id"] == 3
    assert shown["node"]["drain_seconds"] == 1.0
    assert shown["log"]["level"] == "debug"
    assert f"id = 3  # {path}:2" in result.output


@pytest.mark.parametrize("assignment", ["node.id", "id=3", "=3"])
def test_a_malformed_assignment_is_a_usage_error(assignment: str) -> None:
    result = run("config", "show", "--set", assignment)
    assert result.exit_code == 2
    assert "write SECTION.KEY=VALUE" in result.output


def test_options_before_a_command_are_refused_instead_of_ignored() -> None:
    assert run("--node-id", "3", "config", "show").exit_code == 2


def test_flags_reach_their_keys() -> None:
    result = run("--node-id", "0", "--client-listen", "x", "--set", "raft.heartbeat_ticks=0")
    assert result.exit_code == 2
    keys = re.findall(r"rafterd: command line: (\S+): found", result.output)
    assert keys == ["node.id", "raft.heartbeat_ticks"]


@pytest.mark.slow
def test_the_supervisor_side_loads_no_event_loop() -> None:
    code = (
        "import sys, rafterd.main, rafterd.supervisor.node\n"
        "print(sorted({'asyncio', 'uvloop', 'rafterd.shard.main'} & set(sys.modules)))\n"
    )
    result = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, check=True, cwd=ROOT
    )
    assert result.stdout == "[]\n"


def test_restore_points_to_the_right_command() -> None:
    result = run("restore", "--any", "file")
    assert result.exit_code == 2
    assert "start the nodes, then run `rafter-cli restore FILE`" in result.stderr
