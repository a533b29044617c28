"""The installed commands, with the packages of the server and without."""

from __future__ import annotations

import sys
import tomllib
from pathlib import Path

import click
import pytest

from rafterd import installed
from tests.support.repository import ROOT


@pytest.mark.parametrize("command", ["rafterd", "rafter_cli"])
def test_a_command_names_the_packages_to_install(
    command: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sys.modules, "click", None)
    for name in [
        name for name in sys.modules if name.startswith(("rafterd.main", "rafter_kv.tools.cli"))
    ]:
        monkeypatch.delitem(sys.modules, name)
    with pytest.raises(SystemExit, match=r"package click is not installed.*'\.\[server\]'"):
        getattr(installed, command)()


@pytest.mark.parametrize("is_late", [False, True], ids=["at the start", "in a subcommand"])
def test_a_command_names_the_version_of_librt_that_it_needs(
    is_late: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    failure = "raise ValueError('ABI version conflict')"
    name = f"command_{is_late}"
    (tmp_path / f"{name}.py").write_text(f"def main(): {failure}" if is_late else failure)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setitem(installed._COMMANDS, "example", (name, "main"))
    with pytest.raises(ValueError, match="ABI"):  # the right version explains nothing
        installed.example()
    (tmp_path / "other/librt-0.9.0.dist-info").mkdir(parents=True)
    (tmp_path / "other/librt-0.9.0.dist-info/METADATA").write_text("Name: librt\nVersion: 0.9.0\n")
    monkeypatch.syspath_prepend(tmp_path / "other")
    with pytest.raises(SystemExit, match=r"but 0\.9\.0 is installed.*pip install 'librt==0"):
        installed.example()


def test_the_advice_names_the_version_of_librt_that_pip_installs() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
    major, minor = map(int, installed.LIBRT_SERIES.split("."))
    wanted = f"librt>={major}.{minor},<{major}.{minor + 1}"
    assert wanted in project["optional-dependencies"]["server"]


def test_a_command_runs(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(sys, "argv", ["rafterd", "--version"])
    with pytest.raises(SystemExit, match="0"):
        installed.rafterd()
    assert capsys.readouterr().out.startswith("rafterd, version ")


@pytest.mark.parametrize(("command", "part"), [("rafterd", "config"), ("rafter_cli", "status")])
def test_programs_find_the_options_of_an_installed_command(command: str, part: str) -> None:
    assert callable(getattr(installed, command))
    groups = [each for each in vars(installed).values() if isinstance(each, click.Group)]
    assert any(part in group.commands for group in groups)
