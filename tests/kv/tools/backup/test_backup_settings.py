from unittest.mock import Mock

import pytest

from rafter_kv.client.connection import RafterError
from rafter_kv.tools.backup.backup_settings import (
    USERS_BYTES_MAX,
    restore_settings,
    restore_users,
    users_for_backup,
)

LINES = [b"user %b on -@all" % name for name in (b"default", b"me", b"old", b"new")]


@pytest.mark.parametrize(("replace", "names"), [(False, [b"new"]), (True, [b"old", b"new"])])
def test_a_restore_never_locks_its_operator_out(replace: bool, names: list[bytes]) -> None:
    call = Mock(side_effect=[LINES[:3], b"me", "OK", "OK"])
    restore_users(Mock(call=call), LINES, replace=replace)
    assert [each.args[2:4] for each in call.call_args_list[2:]] == [(n, b"reset") for n in names]


def test_users_that_do_not_fit_into_a_backup_are_an_error() -> None:
    with pytest.raises(RafterError, match="exceed the limit"):
        users_for_backup(Mock(call=Mock(return_value=[b"user big ~" + b"x" * USERS_BYTES_MAX])))


@pytest.mark.parametrize("values", [{}, {"timeout": "0"}])
def test_the_default_mode_in_a_backup_of_version_0_8_is_no_setting(values: dict[str, str]) -> None:
    call = Mock()
    restore_settings(Mock(call=call), {"default-announce-mode": "standalone", **values})
    assert [each.args[2:] for each in call.call_args_list] == [*values.items()]
