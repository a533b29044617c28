import pytest

from rafter_kv.server.front_end.acl.user_list import UserList


def test_a_change_that_fails_changes_nothing() -> None:
    users = UserList()
    users.change(lambda before: before + b"user bob on")

    def fail(_: bytes) -> bytes:
        raise RuntimeError

    with pytest.raises(RuntimeError):
        users.change(fail)
    assert users.read() == b"user bob on"
