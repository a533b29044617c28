from pathlib import Path

import pytest

from rafterd.config.loading import load_config
from rafterd.config.schema import Config
from rafterd.config.secret_file import FILE_BYTES_MAX, UsersError, read_users


def config_with(path: Path, password: str = "x") -> Config:
    overrides = {"client.acl_file": str(path), "client.requirepass": password}
    return load_config(overrides=overrides).config


@pytest.fixture
def path(tmp_path: Path) -> Path:
    found = tmp_path / "users.acl"
    found.touch(0o600)
    return found


def test_users_are_read_from_their_file(path: Path) -> None:
    path.write_bytes(b"\xef\xbb\xbfuser bob on >pw +@read ~*\r\n")
    assert [*read_users(config_with(path))] == [b"bob"]
    assert read_users(load_config().config) == {}


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        (b"user bob >secret +nope", "line 1: there is no command or category 'nope'"),
        ("user bob on".encode("utf-16"), "line 1: .* saved as UTF-8"),
        (b"#" * (FILE_BYTES_MAX + 1), "has more than 1048576 bytes"),
    ],
)
def test_a_list_that_cannot_be_used_is_refused_with_its_path(
    path: Path, content: bytes, reason: str
) -> None:
    path.write_bytes(content)
    with pytest.raises(UsersError, match=f"client.acl_file {path}: {reason}") as caught:
        read_users(config_with(path))
    assert "secret" not in str(caught.value)


def test_others_may_not_read_it(path: Path) -> None:
    path.chmod(0o644)
    with pytest.raises(UsersError, match="is accessible to other users"):
        read_users(config_with(path))


def test_without_requirepass_the_file_must_define_the_default_user(path: Path) -> None:
    path.write_bytes(b"user bob on >pw")
    with pytest.raises(UsersError, match="needs a line for `user default`"):
        read_users(config_with(path, ""))
    path.write_bytes(b"user default on >pw")
    assert [*read_users(config_with(path, ""))] == [b"default"]
