from bench.scripts import RELEASE, Leader, measure
from rafter_kv.data.machine.effects import EFFECTS
from rafter_kv.data.state.scripts import script_name


def test_locks_are_released_by_scripts_and_by_commands() -> None:
    """`measure` checks the results."""
    name = script_name(RELEASE)
    commands = (
        lambda key: (b"EVALSHA", name, b"1", key, b"token"),
        lambda key: (b"DELIFEQ", key, b"token"),
    )
    for command in commands:
        assert measure(command, entries=2) > 0


def test_the_measured_entries_hold_effects_instead_of_scripts() -> None:
    (command,) = Leader().evaluate([(b"EVAL", RELEASE, b"1", b"lock", b"token")], 1)
    assert command[0] == EFFECTS
