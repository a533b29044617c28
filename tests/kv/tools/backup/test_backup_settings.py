from unittest.mock import Mock

import pytest

from rafter_kv.client.connection import ServerError
from rafter_kv.tools.backup.backup_settings import restore_users, users_for_backup

LINES = [b"user %b on -@all" % name for name in (b"default", b"me", b"old", b"new")]


@pytest.mark.parametrize(("replace", "names"), [(False, [b"new"]), (True, [b"old", b"new"])])
def test_a_restore_never_locks_its_operator_out(replace: bool, names: list[bytes]) -> None:
    call = Mock(side_effect=[LINES[:3], b"me", "OK", "OK"])
    restore_users(Mock(call=call), LINES, replace=replace)
    assert [each.args[2:4] for each in call.call_args_list[2:]] == [(n, b"reset") for n in names]


def test_a_backup_without_the_right_to_list_users_warns(capfd: pytest.CaptureFixture[str]) -> None:
    assert users_for_backup(Mock(call=Mock(side_effect=ServerError("NOPERM no")))) is None
    assert "+acl|list" in capfd.readouterr().err
