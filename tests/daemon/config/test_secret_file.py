"""The refusals are tested with the password, in test_password.py."""

from pathlib import Path

import pytest

from rafterd.config.secret_file import SecretFileError, read_secret_file, write_secret_file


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
