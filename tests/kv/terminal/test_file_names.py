from pathlib import Path

import pytest

from rafter_kv.terminal.file_names import FileName, at_home


def test_a_tilde_is_the_home_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", "/elsewhere")
    assert at_home("~/ca.crt") == "/elsewhere/ca.crt"
    assert at_home("a~/ca.crt") == "a~/ca.crt"
    assert at_home("~no such user/x") == "~no such user/x"
    assert FileName(path_type=Path).convert("~/ca.crt", None, None) == Path("/elsewhere/ca.crt")


def test_a_file_whose_name_begins_with_a_tilde_keeps_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("~/data").mkdir(parents=True)
    assert at_home("~/data") == "~/data"
