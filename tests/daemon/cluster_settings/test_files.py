import pytest

from rafter_kv.server.front_end.acl.user import digest_of
from rafterd.cluster_settings.files import NodeFiles, change_files, shared_files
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
