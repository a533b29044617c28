import pytest

from rafter_kv.data.commands.scripts import LOGGED_SCRIPTS, LOW_MEMORY, run
from rafter_kv.data.commands.table import DATA_COMMANDS, OPERATIONS, READ_OPERATIONS
from rafter_kv.data.state.databases import Databases


def test_scripts_that_may_write_are_in_the_log_and_others_are_not() -> None:
    for name in (b"EVAL", b"EVALSHA", b"FCALL"):
        assert DATA_COMMANDS[name].is_write
        assert name in LOGGED_SCRIPTS
        assert name + b"_RO" in READ_OPERATIONS


def test_numkeys_determines_the_keys_of_a_script() -> None:
    spec = DATA_COMMANDS[b"EVAL"]
    assert spec.keys([b"EVAL", b"return 1", b"2", b"a", b"b", b"c"]) == [b"a", b"b"]
    assert spec.keys([b"EVAL", b"return 1", b"0", b"a"]) == []


def test_the_low_memory_variants_run_but_are_not_client_commands() -> None:
    for name in LOW_MEMORY:
        assert name in OPERATIONS
        assert name not in DATA_COMMANDS


def test_scripts_need_a_state_machine() -> None:
    with pytest.raises(AssertionError, match="only state machines"):
        run(Databases().first, [b"EVAL", b"return 1", b"0"], 0)
