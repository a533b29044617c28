"""Histories that one Redis server can and cannot produce."""

from typing import Any

import pytest

from tests.sim.serial_order import Request, unexplained

OK, UNKNOWN = b"OK", object()


def is_possible(*calls: tuple[int, str, Any], duration: int = 100) -> bool:
    """Judge (connection, command, reply) triples, which by default all overlap."""
    requests = []
    for at, (connection, text, reply) in enumerate(calls):
        replies = None if reply is UNKNOWN else [reply]
        commands = (tuple(text.encode().split()),)
        requests.append(Request(connection, commands, at, at + duration, replies))
    return not unexplained(requests)


@pytest.mark.parametrize(("writer", "reader"), [(1, 2), (3, 2), (1, 3)])
def test_only_commands_of_different_connections_may_be_reordered(writer: int, reader: int) -> None:
    writes = (1, "SET a 1", OK), (writer, "SET b 1", OK)
    reads = (2, "GET b", b"1"), (reader, "GET a", None)
    assert is_possible(*writes, *reads) == (3 in (writer, reader))


@pytest.mark.parametrize("outcome", [OK, UNKNOWN])
@pytest.mark.parametrize(
    ("name", "whole", "half"),
    [("MGET", [b"1", b"1"], [b"1", None]), ("EXISTS", 2, 1), ("DEL", 2, 1)],
)
def test_commands_on_several_keys_are_atomic(
    name: str, whole: Any, half: Any, outcome: Any
) -> None:
    write = 1, "MSET a 1 b 1", outcome
    assert is_possible(write, (2, f"{name} a b", whole))
    assert not is_possible(write, (2, f"{name} a b", half))


def test_a_read_sees_what_was_answered_before_it_began() -> None:
    calls = (1, "SET a 1", OK), (2, "GET a", None)
    assert is_possible(*calls)
    assert not is_possible(*calls, duration=0)


def test_an_unknown_write_may_be_missing_or_late_but_neither_early_nor_repeated() -> None:
    write = 1, "SET a 1", UNKNOWN
    assert is_possible(write, (1, "GET a", None))
    assert is_possible(write, (1, "GET a", None), (1, "GET a", b"1"))
    assert not is_possible((1, "GET a", b"1"), write)
    assert not is_possible(write, (1, "DEL a", 1), (1, "DEL a", 1))
