from rafter_kv.data.command_spec import CommandSpec
from rafter_kv.results import Result
from rafter_kv.server.commands.local_command import (
    quoted,
    unknown_command,
    unknown_subcommand,
    with_subcommands,
)
from rafter_kv.server.connection.connection import RespConnection
from rafter_kv.server.front_end.front_end import ClientConnection
from tests.kv.fake_front_end import FakeFrontEnd


def _answer(_connection: ClientConnection, command: list[bytes]) -> Result:
    return len(command)


SPEC = with_subcommands(
    CommandSpec(b"BOX", -2, help=("PART <x>", "    Does it.")),
    [CommandSpec(b"BOX|PART", 3, handler=_answer)],
)


def run(*command: bytes) -> Result:
    assert SPEC.handler is not None
    return SPEC.handler(RespConnection(FakeFrontEnd()), list(command))


def test_a_container_runs_its_parts_in_any_case_and_checks_their_arity() -> None:
    assert run(b"BOX", b"part", b"x") == 3
    assert run(b"BOX", b"PART") == "-ERR wrong number of arguments for 'box|part' command"
    assert run(b"BOX", b"help", b"x") == "-ERR wrong number of arguments for 'box|help' command"
    assert run(b"BOX") == "-ERR wrong number of arguments for 'box' command"


def test_an_unknown_part_is_an_unknown_subcommand() -> None:
    assert run(b"BOX", b"nope") == "-ERR unknown subcommand 'nope'. Try BOX HELP."
    assert unknown_subcommand("BOX", b"x" * 200) == (
        f"-ERR unknown subcommand '{'x' * 128}'. Try BOX HELP."
    )


def test_help_lists_the_parts_and_itself() -> None:
    assert run(b"BOX", b"HELP") == [
        "+BOX <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
        "+PART <x>",
        "+    Does it.",
        "+HELP",
        "+    Prints this help.",
    ]


def test_what_an_error_quotes_is_bounded() -> None:
    long = [b"N" * 1000, *(b"a" * 50 for _ in range(1000))]
    text = unknown_command(long)
    assert text.startswith("-ERR unknown command '" + "N" * 128 + "', with args")
    assert len(text) < 400
    assert quoted(b"ab\0cd") == "ab"
