"""Histories of keys that expire."""

from __future__ import annotations

import random
from itertools import permutations
from typing import Any

import pytest

from tests.linear.checker import check
from tests.linear.history import History, Operation, Outcome
from tests.linear.model_choice import models_by_kind

UNKNOWN = "unknown"
Call = tuple[str, Any, int, int]
"""Kind, result, start and end."""
ACQUIRED: Call = ("acquire", True, 0, 1)


def is_linearizable(*calls: Call) -> bool:
    history = History()
    for client, (kind, result, start, end) in enumerate(calls):
        arguments = (b"a",) if kind == "acquire" else ()
        if result == UNKNOWN:
            operation = Operation(client, "k", kind, arguments, None, start, None, Outcome.UNKNOWN)
        else:
            operation = Operation(client, "k", kind, arguments, result, start, end, Outcome.OK)
        history.append(operation)
    return check(history, models_by_kind(history)).is_linearizable


@pytest.mark.parametrize("renewed", [True, UNKNOWN])
def test_an_expired_key_must_not_come_back(renewed: object) -> None:
    calls: list[Call] = [ACQUIRED, ("renew", renewed, 2, 5), ("read_holder", None, 3, 4)]
    assert is_linearizable(*calls)
    assert not is_linearizable(*calls, ("read_holder", b"a", 6, 7))


def test_only_a_key_with_a_ttl_may_expire() -> None:
    calls: list[Call] = [ACQUIRED, ("persist", True, 2, 3), ("acquire", True, 6, 7)]
    assert not is_linearizable(*calls)
    assert is_linearizable(*calls, ("renew", UNKNOWN, 4, 5))


def is_explained(order: tuple[Call, ...], state: str = "free") -> bool:
    """Try both outcomes of every unknown call, and an expiration at every position."""
    if not order or (state == "ttl" and is_explained(order)):
        return True
    (kind, result, start, _), rest = order[0], order[1:]
    if result == UNKNOWN and is_explained(rest, state):
        return True
    if any(later[1] != UNKNOWN and later[3] < start for later in rest):
        return False
    succeeds = (state == "free") == (kind == "acquire")
    if succeeds and kind != "read_holder":
        state = "held" if kind == "persist" else "ttl"
    return (result == UNKNOWN or bool(result) == succeeds) and is_explained(rest, state)


def test_the_search_agrees_with_brute_force() -> None:
    draw, verdicts = random.Random(1), set()
    for _ in range(400):
        calls = [ACQUIRED]
        for _ in range(4):
            kind = draw.choice(("acquire", "renew", "persist", "read_holder"))
            results = (b"a", None) if kind == "read_holder" else (True, False, UNKNOWN)
            start = draw.randrange(8)
            calls.append((kind, draw.choice(results), start, start + draw.randrange(4)))
        expected = any(map(is_explained, permutations(calls)))
        assert is_linearizable(*calls) == expected, calls
        verdicts.add(expected)
    assert verdicts == {False, True}
