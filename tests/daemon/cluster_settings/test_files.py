from pathlib import Path

import pytest

from rafter_kv.server.front_end.acl.user import digest_of
from rafterd.cluster_settings.files import (
    NodeFiles,
    change_files,
    read_acl,
    shared_files,
    write_acl,
)
from rafterd.config.loading import load_config
from rafterd.config.schema import Config
from rafterd.config.secret_file import FILE_BYTES_MAX, UsersError
from rafterd.multiraft.shared import SharedState

HASH = digest_of(b"secret")
PROTECTED = {b"default": b"user default on #%b ~a -@all" % HASH}


def test_requirepass_overrides_nopass_in_a_file_of_redis() -> None:
    assert NodeFiles(HASH, {b"default": b"user default on nopass ~a -@all"}).users == PROTECTED


@pytest.mark.parametrize("before", [NodeFiles(HASH), NodeFiles(acl=PROTECTED)])
def test_a_reload_never_removes_the_password(before: NodeFiles) -> None:
    shared = SharedState(1, 1)
    change_files(shared, lambda _: before)
    change_files(shared, lambda _: NodeFiles())
    assert shared_files(shared).users == before.users


def test_saved_users_are_read_again_and_a_failed_save_names_its_cause(tmp_path: Path) -> None:
    path, users = tmp_path / "users.acl", {b"bob": b"user bob on -@all +get"}
    config = load_config(overrides={"client.acl_file": str(path), "client.requirepass": "x"}).config
    write_acl(config, users)
    assert read_acl(config) == users
    with pytest.raises(UsersError, match="longer than its file"):
        write_acl(config, {b"bob": bytes(FILE_BYTES_MAX)})
    assert read_acl(config) == users
    with pytest.raises(UsersError, match="not configured to use an ACL file"):
        write_acl(Config(), users)
    path.unlink()
    path.mkdir()
    with pytest.raises(UsersError, match="cannot be written: Is a directory"):
        write_acl(config, users)
