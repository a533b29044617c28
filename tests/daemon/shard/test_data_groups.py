import logging

import pytest

from rafter_kv.data.legacy.engine import ScriptEngine
from rafter_kv.slots import group_by_slot
from rafterd.shard.data_groups import connect_scripts


def drop(_channel: bytes, _message: bytes) -> None:
    """Tell nobody."""


def test_each_slot_belongs_to_one_group() -> None:
    owners = group_by_slot(3)
    for group in (1, 2, 3):
        scripts = ScriptEngine()
        connect_scripts(scripts, group, 3, drop)
        assert scripts.owns_slot is not None
        assert [scripts.owns_slot(slot) for slot in range(16384)] == [
            owner == group for owner in owners
        ]


def test_a_single_group_has_all_keys() -> None:
    scripts = ScriptEngine()
    connect_scripts(scripts, 1, 1, drop)
    assert scripts.owns_slot is None


def test_what_a_script_logs_is_in_the_log(caplog: pytest.LogCaptureFixture) -> None:
    scripts = ScriptEngine()
    connect_scripts(scripts, 1, 1, drop)
    assert scripts.log is not None
    with caplog.at_level(logging.INFO):
        scripts.log(3, b"out of \xff")
        scripts.log(0, b"detail")
    (record,) = caplog.records
    assert record.levelname == "WARNING"
    assert "out of" in str(record.msg)
