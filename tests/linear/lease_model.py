"""The model of a key or hash field that expires."""

from __future__ import annotations

from typing import Any, ClassVar

from tests.linear.history import Operation, Outcome
from tests.linear.models import Model
from tests.linear.shapes import Shapes, maybe, text, truth

State = tuple[bytes | None, bool]
"""The holder, and whether the lease has a TTL."""
FREE: State = (None, False)


class Lease(Model):
    """A value that may expire at any moment while it has a TTL, and is then gone for everyone.

    The model uses no clock, so it holds under any skew. An expiration is placed directly before
    the first operation whose reply needs it.
    """

    shapes: ClassVar[Shapes] = {
        "acquire": ((text,), truth),
        "renew": ((), truth),
        "persist": ((), truth),
        "read_holder": ((), maybe(text)),
    }

    def __init__(self) -> None:
        super().__init__(FREE)

    def arguments(self, operation: Operation, arguments: tuple[Any, ...]) -> tuple[Any, ...]:
        return (*arguments, _finds_free(operation))

    def never_acts(self, operation: Operation) -> bool:
        return super().never_acts(operation) and not _finds_free(operation)

    def apply(self, state: State, kind: str, arguments: tuple[Any, ...]) -> tuple[State, Any]:
        if state[1] and arguments[-1]:
            state = FREE
        holder = state[0]
        if kind == "read_holder":
            return state, holder
        if kind == "acquire":
            return ((arguments[0], True), True) if holder is None else (state, False)
        return (FREE, False) if holder is None else ((holder, kind == "renew"), True)


def _finds_free(operation: Operation) -> bool:
    """Return whether an operation found no holder. An unknown one is assumed to have succeeded."""
    has_succeeded = operation.outcome is not Outcome.OK or bool(operation.result)
    return has_succeeded == (operation.kind == "acquire")
