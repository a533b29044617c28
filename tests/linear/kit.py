"""Runs operations on a model."""

from __future__ import annotations

from typing import Any

from tests.linear.history import Operation, Outcome
from tests.linear.models import Model


def known(kind: str, *arguments: Any, result: Any = None, key: str = "k") -> Operation:
    return Operation(1, key, kind, arguments, result, 1, 2, Outcome.OK)


def answers(model: Model, *steps: tuple[Any, ...]) -> list[Any]:
    """Return what the model answers to operations, one after another."""
    state, given = model.initial, []
    for kind, *arguments in steps:
        applied = model.apply(state, kind, tuple(arguments))
        assert applied is not None
        state, answer = applied
        hash(state)
        given.append(answer)
    return given
