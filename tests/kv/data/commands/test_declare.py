from typing import Any

import pytest

from rafter_kv.data.command_spec import Routing, Trait
from rafter_kv.data.commands.combining import summed
from rafter_kv.data.commands.declare import (
    EACH,
    LEVEL_0_COMMANDS,
    NONE,
    ONE,
    READ,
    WRITE,
    counted_keys,
    counted_keys_and_destination,
    data_commands,
)
from rafter_kv.data.commands.overlaid_keys import on_own
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.results import OK


def test_the_decorator_applies_defaults_and_does_not_wrap_the_handler() -> None:
    def handler(*_: object) -> str:
        return OK

    command = data_commands(group="set")
    assert command(b"ONE", 2, READ)(handler) is handler
    command(b"MANY", -2, WRITE, positions=EACH, group="list")(handler)
    assert [
        (each.group, each.is_write, each.routing, each.operation) for each in command.specs
    ] == [
        ("set", False, Routing.KEY, handler),
        ("list", True, Routing.TOGETHER, handler),
    ]


KEYLESS: dict[str, Any] = {
    "name": b"NEW", "arity": 1, "flags": READ, "positions": NONE, "routing": Routing.ALL_GROUPS,
    "combine": summed, "in_overlay": on_own,
}  # fmt: skip


@pytest.mark.parametrize(
    ("changes", "problem"),
    [
        ({"routing": Routing.LOCAL}, "routing must be"),
        ({"routing": Routing.SPLIT_SUM}, "routing must be"),
        ({"routing": Routing.WALK}, "routing must be"),
        ({"routing": Routing.CURSOR}, "routing must be"),
        ({"routing": Routing.ANY_GROUP, "flags": WRITE}, "only one group"),
        ({"combine": None}, "needs combine"),
        ({"in_overlay": None}, "needs in_overlay"),
        ({"in_overlay": None, "flags": WRITE}, "needs in_overlay"),
        ({"in_overlay": None, "traits": Trait.NO_DATA}, "needs in_overlay"),
        ({"name": b"NEW|PART"}, "cannot be a subcommand"),
        ({"positions": ONE}, "has keys"),
        ({"positions": ONE, "routing": Routing.KEY}, "has keys"),
    ],
)
def test_an_incomplete_keyless_command_is_refused(changes: dict[str, Any], problem: str) -> None:
    command = data_commands(group="generic")
    command(**KEYLESS)(lambda *_: 0)
    with pytest.raises(ValueError, match=f"the command NEW.* {problem}"):
        command(**KEYLESS | changes)(lambda *_: 0)
    assert len(command.specs) == 1


def test_a_command_that_old_nodes_cannot_apply_needs_a_feature_level() -> None:
    levels = {name: spec.level for name, spec in DATA_COMMANDS.items()}
    assert (levels[b"SET"], levels[b"HSET"], levels[b"HGET"]) == (0, 1, 1)
    assert {name.decode() for name, level in levels.items() if not level} == LEVEL_0_COMMANDS


@pytest.mark.parametrize(
    ("arguments", "positions"),
    [
        ([b"SINTERCARD", b"2", b"a", b"b"], [2, 3]),
        ([b"SINTERCARD", b"1", b"a", b"LIMIT", b"3"], [2]),
        ([b"SINTERCARD", b"3", b"a", b"b"], []),
        ([b"SINTERCARD", b"0", b"a"], []),
        ([b"SINTERCARD", b"-1", b"a"], []),
        ([b"SINTERCARD", b"99999999999999999999", b"a"], []),
        ([b"SINTERCARD"], []),
    ],
)
def test_counted_keys_are_found_where_the_count_fits(
    arguments: list[bytes], positions: list[int]
) -> None:
    assert list(counted_keys(1)(arguments)) == positions


def test_a_destination_precedes_the_counted_keys() -> None:
    find_keys = counted_keys_and_destination(2)
    assert list(find_keys([b"ZUNIONSTORE", b"to", b"2", b"a", b"b"])) == [1, 3, 4]
    assert list(find_keys([b"ZUNIONSTORE", b"to", b"x", b"a"])) == []
