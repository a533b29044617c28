"""`-h` names a host in redis-cli. Here it prints help, which a script must not take for success."""

from collections.abc import Iterator

import click
import pytest
from click.testing import CliRunner

from rafter_kv.tools.cli.commands import cli
from rafterd.main import main
from tests.kv.resp_server import RespServer
from tests.kv.tools.cli.kit import run

PROGRAMS = pytest.mark.parametrize(
    ("program", "advice"), [(cli, "--endpoints"), (main, "--client-listen")]
)


def paths_of(command: click.Command) -> Iterator[list[str]]:
    """Yield the words that name each command."""
    yield []
    for name, inner in getattr(command, "commands", {}).items():
        yield from ([name, *path] for path in paths_of(inner))


@pytest.mark.slow
@PROGRAMS
def test_a_host_after_h_is_a_usage_error_in_any_place(program: click.Group, advice: str) -> None:
    for path in paths_of(program):
        for at in range(len(path) + 1):
            result = CliRunner().invoke(program, [*path[:at], "-h", "127.0.0.1", *path[at:]])
            assert (result.exit_code, result.stdout) == (2, ""), path
            assert "-h 127.0.0.1: -h prints help" in result.stderr
            assert advice in result.stderr


@pytest.mark.slow
@pytest.mark.parametrize("program", [cli, main])
def test_every_command_prints_its_help(program: click.Group) -> None:
    for path in paths_of(program):
        for arguments in ([*path, "-h"], ["-h", *path], [*path, "--help", "word"]):
            result = CliRunner().invoke(program, arguments)
            assert (result.exit_code, result.stdout[:6]) == (0, "Usage:"), arguments


@pytest.mark.parametrize(
    ("line", "code"),
    [
        ("-h localhost -p 7379 backup FILE", 2),
        ("-h node backup FILE", 2),  # a host with the name of a command
        ("-h backup FILE", 2),  # an empty variable
        ("-host localhost backup FILE", 2),
        ("backup FILE -h localhost", 2),
        ("put -h localhost -- k v", 2),
        ("put k -how", 2),
        ("backup FILE -h", 0),
        ("get k -h --timeout 1 -o json", 0),
        ("-h set", 0),
    ],
)
def test_help_succeeds_only_if_no_word_after_h_is_ignored(line: str, code: int) -> None:
    result = CliRunner().invoke(cli, line.split())
    assert result.exit_code == code
    assert ("-h prints help" in result.stderr) == bool(code)


def test_h_is_still_a_key_a_value_or_a_password() -> None:
    with RespServer() as server:
        assert run(server, "--password", "-h", "put", "--", "-h", "-host").returncode == 0
        assert server.values == {b"-h": b"-host"}
