"""Moves between two groups do what the same commands do within one."""

from __future__ import annotations

from itertools import product

import pytest

from rafter_kv.data.commands.table import OPERATIONS
from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.results import CommandError, Result
from rafter_kv.server.transactions.moves import move_of

VALUES = ("DEL #", "SET # v PX 500", "RPUSH # x", "RPUSH # x y z", "SADD # x", "SADD # y z")
MOVES = (
    "LMOVE a b LEFT right", "LMOVE a b RIGHT LEFT", "BLMOVE a b left left 0", "RPOPLPUSH a b",
    "BRPOPLPUSH a b 0", "SMOVE a b x", "RENAME a b", "RENAMENX a b", "COPY a b", "COPY a b replace",
)  # fmt: skip


def run(keyspace: KeySpace, command: list[bytes]) -> Result:
    try:
        return OPERATIONS[command[0]](keyspace, command, 1_000_000)
    except CommandError as error:
        return error.line


@pytest.mark.slow
@pytest.mark.parametrize("line", MOVES)
def test_a_move_has_the_result_and_the_effect_of_its_command(line: str) -> None:
    command = line.encode().split()
    move = move_of(command)
    assert move is not None
    for values in product(VALUES, repeat=2):
        one, two = Databases().first, Databases().first
        for keyspace, (key, text) in product((one, two), zip("ab", values, strict=True)):
            run(keyspace, text.replace("#", key).encode().split())
        answers = [
            (run(two, first), run(two, then)) for first, then in map(move.reads, command[1:3])
        ]
        moved = move.execute(*answers)
        assert moved.result == run(one, command), values
        for change in moved.commands:
            run(two, change)
        for read in product((b"DUMP", b"PEXPIRETIME"), command[1:3]):
            assert run(two, [*read]) == run(one, [*read]), values


@pytest.mark.parametrize("line", ["LMOVE a b UP LEFT", "COPY a b DB 2", "RENAME a a", "DBSIZE"])
def test_other_forms_are_left_to_the_command_itself(line: str) -> None:
    assert move_of(line.encode().split()) is None
