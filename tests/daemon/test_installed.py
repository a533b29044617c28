"""The installed commands, with the packages of the server and without."""

from __future__ import annotations

import sys

import click
import pytest

from rafterd import installed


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
