import asyncio
from pathlib import Path

import pytest

from rafter_kv.server.commands.user_rules import RulesError
from rafter_kv.server.front_end.monitoring.command_watch import Later
from rafterd.config.loading import load_config
from rafterd.config.secret_file import FILE_BYTES_MAX
from rafterd.multiraft.shared_text import SharedText
from rafterd.serving.connections.node_users import NodeUsers


@pytest.fixture
def path(tmp_path: Path) -> Path:
    found = tmp_path / "users.acl"
    found.touch(0o600)
    found.write_bytes(b"user bob on +get")
    return found


def users_of(path: Path | str, text: SharedText) -> NodeUsers:
    overrides = {"client.acl_file": str(path), "client.requirepass": "x"}
    return NodeUsers(load_config(overrides=overrides).config, text)


def save(users: NodeUsers) -> str | None:
    async def wait() -> str | None:
        answer: asyncio.Future[str | None] = asyncio.get_running_loop().create_future()
        later = users.save(lambda: None)
        assert isinstance(later, Later)
        later.begin(answer.set_result)
        return await answer

    return asyncio.run(wait())


def test_only_the_first_shard_reads_the_file_and_others_share_its_users(path: Path) -> None:
    text = SharedText()
    first, second = users_of(path, text), users_of(path, text)
    assert first.load_first() is None
    assert first.read() == b"user bob on -@all +get\n"
    first.change(lambda before: before + b"user eve off -@all\n")
    assert second.load_first() is None
    assert second.read() == b"user bob on -@all +get\nuser eve off -@all\n"
    assert save(second) is None
    assert path.read_bytes() == second.read()
    path.write_bytes(b"")
    assert second.load() is None
    assert first.read() == b""


def test_a_wrong_file_changes_nothing(path: Path) -> None:
    users = users_of(path, SharedText())
    users.load_first()
    path.write_bytes(b"user bob on +nope")
    assert "there is no command" in str(users.load())
    assert users.read() == b"user bob on -@all +get\n"


def test_without_a_file_nothing_is_read_or_written() -> None:
    users = users_of("", SharedText())
    assert users.load_first() is None
    for answer in (users.load(), users.save(lambda: None)):
        assert str(answer).startswith("This Redis instance is not configured to use an ACL file")


def test_a_list_stays_short_enough_for_its_file(path: Path) -> None:
    users = users_of(path, SharedText())
    with pytest.raises(RulesError, match="longer than its file"):
        users.change(lambda _: bytes(FILE_BYTES_MAX + 1))


def test_an_unwritable_file_is_reported(path: Path) -> None:
    users = users_of(path, SharedText())
    users.load_first()
    path.unlink()
    path.mkdir()
    assert "cannot be written: Is a directory" in str(save(users))
