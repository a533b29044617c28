"""Errors that are Redis's own: test_against_redis.py."""

import pytest

from rafter_kv.resp.marked_values import RefusedCommand
from rafter_kv.server.connection.connection import RespConnection
from rafter_kv.server.connection.queueing import queue_commands
from rafter_kv.server.front_end.in_flight.transaction import QueuedCommands
from tests.kv.fake_front_end import FakeFrontEnd


def split(text: str) -> list[list[bytes]]:
    return [command.encode().split() for command in text.split(";")]


def in_transaction(front_end: FakeFrontEnd) -> RespConnection:
    connection = RespConnection(front_end)
    connection.queued = QueuedCommands(1 << 20, lambda: 0)
    return connection


@pytest.mark.parametrize(
    ("text", "first", "left", "queued"),
    [
        ("SET a 1; get a; EXEC; GET b", 0, ["EXEC", "GET b"], ["SET a 1", "GET a"]),
        ("MULTI; set a 1; discard; GET b", 1, ["MULTI", "discard", "GET b"], ["SET a 1"]),
        ("PING; HELLO 3; CLIENT ID; FLUSHALL", 0, [], ["PING", "HELLO 3", "CLIENT ID", "FLUSHALL"]),
        ("SET a 1; RESET; SET b 1", 0, ["RESET", "SET b 1"], ["SET a 1"]),
        ("SET a 1; QUIT; SET b 1", 0, ["QUIT", "SET b 1"], ["SET a 1"]),
        ("MULTI; SET a 1; WATCH a", 0, [], ["SET a 1"]),
        # Wrong ones answer for themselves, and nothing is executed.
        ("SET a 1; FOO; GET; SET a 1", 0, ["FOO", "GET"], None),
        ("SET a 1; CLIENT FOO; EXEC", 0, ["EXEC"], None),
        ("SET a 1; DISCARD now; EXEC", 0, ["DISCARD now", "EXEC"], None),
    ],
)
def test_commands_are_queued_up_to_the_end_of_the_transaction(
    text: str, first: int, left: list[str], queued: list[str] | None
) -> None:
    commands, connection = split(text), in_transaction(FakeFrontEnd())
    queue_commands(connection, commands, first)
    executable = [b" ".join(each) for each in commands if type(each) is not RefusedCommand]
    assert executable == [command.encode() for command in left]
    assert connection.queued is not None
    assert connection.queued.is_refused is (queued is None)
    found = [b" ".join(command).decode() for command in connection.queued.commands]
    assert found == (queued or [])


def test_exec_with_arguments_ends_the_transaction() -> None:
    commands, connection = split("SET a 1; EXEC now; SET a 1"), in_transaction(FakeFrontEnd())
    queue_commands(connection, commands, 0)
    assert connection.queued is None
    assert commands[2] == [b"SET", b"a", b"1"]
