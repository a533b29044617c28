"""Seeded lists of commands of all types, for tests that compare two ways to execute them."""

import random
from collections.abc import Iterator
from functools import cache
from typing import Any

from rafter_kv.data.commands.table import DATA_COMMANDS
from tests.differential import everything, large, strings
from tests.differential.everything import Command, Commands, draw

DRAWN = 25
"""Examples of each family. Drawing them takes longer than executing them."""
ACROSS_KEYS = """
FLUSHDB,FLUSHALL,SWAPDB 0 1,SWAPDB 1 2,SELECT 0,SELECT 1,MOVE k1 1,MOVE k2 0,DBSIZE,KEYS *
COPY k1 k2 REPLACE,COPY k3 k3 DB 1 REPLACE,RENAME k2 k3,RENAME k4 k1,SORT k1 BY k* GET k* STORE k5
MSETNX k1 1 k4 2,MSET k2 1 k3 2 k2 3,DEL k1 k2 k1,MGET k1 k2 k3,SCAN 0 COUNT 1000 TYPE string
"""


class _Lists(Commands):
    def __init__(self, seed: int, *, has_large: bool) -> None:
        self._chance = random.Random(seed)
        *families, self._others = _drawn()
        self._families = [
            drawn
            for family, drawn in zip(everything.FAMILIES, families, strict=True)
            if has_large or family is not large.COMMAND
        ]

    def _with_transactions(self, commands: list[Command]) -> list[Command]:
        return commands


@cache
def _drawn() -> list[list[Any]]:
    others = everything.AMONG_DATABASES, strings.DEADLINES, everything.ANY_WORDS
    across = [line.split() for line in ACROSS_KEYS.strip().replace(",", "\n").encode().splitlines()]
    return [
        *(draw(family, DRAWN, 1) for family in everything.FAMILIES),
        [across, *(draw(family, 2 * DRAWN, 1) for family in others)],
    ]


def name_of(command: Command) -> bytes:
    """Return the name of a command in the table, with its subcommand."""
    name = command[0].upper()
    return b"|".join(command[:2]).upper() if name in everything.CONTAINERS else name


def _is_accepted(command: Command) -> bool:
    spec = DATA_COMMANDS.get(name_of(command))
    if spec is None:
        return command[0] == b"SELECT"
    return spec.accepts(len(command)) and spec.group != "scripting"


def random_lists(seed: int, count: int, *, has_large: bool = False) -> Iterator[list[Command]]:
    """Yield lists of SELECT and of data commands whose arity is right."""
    lists = _Lists(seed, has_large=has_large)
    for _ in range(count):
        yield [*filter(_is_accepted, lists.next_list())]
