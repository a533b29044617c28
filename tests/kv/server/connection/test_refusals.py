"""What a connection makes of refusals is in test_connection.py."""

import asyncio
from time import monotonic

from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.resp.marked_values import RefusedCommand
from rafter_kv.server.connection.refusals import answer_unroutable, refuse_long_keys, take_paused
from rafter_kv.server.front_end.client_pause import ClientPause


def split(text: str) -> list[list[bytes]]:
    return [command.encode().split() for command in text.split(";")]


def executable(commands: list[list[bytes]]) -> list[bytes]:
    return [b" ".join(command) for command in commands if type(command) is not RefusedCommand]


def test_conditions_on_values_need_a_level_and_other_options_do_not() -> None:
    spec = DATA_COMMANDS[b"SET"]
    for options, level in (([], 0), ([b"NX"], 0), ([b"ifeq", b"a"], 1), ([b"EX", b"IFEQ"], 0)):
        assert spec.needed_level([b"set", b"key", b"value", *options]) == level


def test_keys_over_the_limit_are_refused_wherever_they_stand() -> None:
    commands = split("GET abc; GET abcd; SET a abcd; DEL a abcd; MSET a abcd b c; FOO abcd; GET")
    refuse_long_keys(commands, 3)
    assert executable(commands) == [
        b"GET abc",
        b"SET a abcd",
        b"MSET a abcd b c",
        b"FOO abcd",
        b"GET",
    ]


def test_http_has_no_answer_and_other_unknown_commands_have() -> None:
    for name in (b"POST", b"post", b"Host:", b"HOST:"):
        assert answer_unroutable([name, b"/"]) is None
    assert answer_unroutable(RefusedCommand("")) is None
    assert answer_unroutable(RefusedCommand("-ERR no")) == "-ERR no"
    assert answer_unroutable([b"POSTS"]) == (
        "-ERR unknown command 'POSTS', with args beginning with: "
    )


def test_a_pause_never_separates_commands_from_their_multi() -> None:
    first = [[b"MULTI"], [b"DISCARD"], [b"PING"]]
    transaction = [[b"multi"], [b"GET", b"a"], [b"SET", b"a", b"1"], [b"EXEC"]]
    commands = first + transaction
    assert take_paused(commands, ClientPause({})) == transaction
    assert commands == first


def test_a_pause_for_growth_holds_only_what_can_add_data_until_an_operator_pauses() -> None:
    growing, others = [b"SET k v", b"EVAL s 0", b"EXEC"], [b"DEL k", b"LPOP k", b"PUBLISH c m"]

    async def check() -> None:
        pause = ClientPause({})
        for is_for_growth, held in (True, growing), (False, growing + others):
            pause.begin(monotonic() + 60, holds_all=False, is_for_growth=is_for_growth)
            assert [each for each in growing + others if take_paused([each.split()], pause)] == held
        pause.end()

    asyncio.run(check())
