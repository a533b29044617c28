"""Reading and writing files with passwords."""

import os
from pathlib import Path

import pytest

from rafterd.config.loading import load_config
from rafterd.config.schema import Config
from rafterd.config.secret_file import (
    PasswordError,
    SecretFileError,
    read_secret_file,
    with_password,
    write_secret_file,
)


def test_a_file_is_read_up_to_a_size(tmp_path: Path) -> None:
    path = tmp_path / "secret"
    path.write_text("secret")
    path.chmod(0o600)
    assert read_secret_file(str(path), "it", 3) == b"sec"


def test_an_error_names_the_file_but_not_its_content(tmp_path: Path) -> None:
    path = tmp_path / "secret"
    path.write_text("hidden")
    path.chmod(0o640)
    with pytest.raises(SecretFileError, match="the file: is accessible to other users") as caught:
        read_secret_file(str(path), "the file", 100)
    assert "hidden" not in str(caught.value)


def test_a_file_is_replaced_for_its_owner_alone(tmp_path: Path) -> None:
    path, link = tmp_path / "secret", tmp_path / "link"
    path.write_text("old")
    link.symlink_to(path)
    write_secret_file(str(link), "it", b"new")
    assert link.is_symlink()
    assert path.read_text() == "new"
    assert path.stat().st_mode & 0o777 == 0o600
    assert {*tmp_path.iterdir()} == {path, link}


def test_a_file_that_cannot_be_written_is_named(tmp_path: Path) -> None:
    (tmp_path / "directory").mkdir()
    with pytest.raises(SecretFileError, match="the file: cannot be written: Is a directory"):
        write_secret_file(str(tmp_path / "directory"), "the file", b"")
    assert [*tmp_path.iterdir()] == [tmp_path / "directory"]


def config_with(path: Path) -> Config:
    return load_config(overrides={"client.requirepass_file": str(path)}).config


@pytest.mark.parametrize("content", [b"a b\xc3\xa9", b"a b\xc3\xa9\n", b"a b\xc3\xa9\r\n"])
def test_the_one_line_of_the_file_is_the_password(tmp_path: Path, content: bytes) -> None:
    path = tmp_path / "password"
    path.write_bytes(content)
    path.chmod(0o600)
    assert with_password(config_with(path)).client.requirepass == "a bé"


def test_without_a_file_nothing_changes() -> None:
    config = load_config(overrides={"client.requirepass": "x"}).config
    assert with_password(config) is config


@pytest.mark.parametrize("content", [b"", b"\n", b"hidden\nhidden\n", b"hidden" * 100])
def test_an_invalid_password_is_refused_and_not_shown(tmp_path: Path, content: bytes) -> None:
    path = tmp_path / "password"
    path.write_bytes(content)
    path.chmod(0o600)
    with pytest.raises(PasswordError, match="one line of 1 to 512 bytes") as caught:
        with_password(config_with(path))
    assert "hidden" not in str(caught.value)


def test_a_file_that_others_can_read_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "password"
    path.write_text("x")
    path.chmod(0o644)
    with pytest.raises(PasswordError, match="is accessible to other users"):
        with_password(config_with(path))


def test_a_path_that_is_not_a_file_is_refused_at_once(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe", 0o600)
    for path, reason in (
        (tmp_path, "is not a file"),
        (tmp_path / "pipe", "is not a file"),
        (tmp_path / "none", "No such file"),
    ):
        with pytest.raises(PasswordError, match=reason):
            with_password(config_with(path))
