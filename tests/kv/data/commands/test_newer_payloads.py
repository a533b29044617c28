import pytest

from rafter_core.sessions.batch import Batch
from rafter_core.slices import finish
from rafter_kv.data.lua_runtime.functions import Functions
from rafter_kv.data.state.scripts import ScriptStore
from rafter_kv.results import CommandError
from tests.kv.data.rdb.kit import sealed
from tests.kv.data.slot_transfer.kit import Group

REFUSED = "-ERR DUMP payload version or checksum are wrong"
RESTORE = [b"@3", b"RESTORE", b"k", b"0", sealed(b"\x00\x01a", version=14)]


def test_a_newer_payload_is_applied_only_once_a_leader_has_admitted_it() -> None:
    group = Group()
    assert group.run(RESTORE) == REFUSED, "as in the log of an older version"
    (command,) = finish(group.machine.admit(Batch(1, 1, 1, 1, [RESTORE]), [])).commands
    assert group.run(command) == "+OK"


def test_newer_dumps_of_functions_are_not_restored_from_the_log() -> None:
    command = [b"FUNCTION|RESTORE", b"RESTORE", sealed(b"", version=14)]
    with pytest.raises(CommandError):
        Functions(ScriptStore()).execute(command)
    assert Functions(ScriptStore()).execute(command, lambda *_: None) == "+OK"
