"""The models of values with members: queues, sets, and pools that clients wait at."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import Any, ClassVar

from tests.linear.history import Operation, Outcome
from tests.linear.models import UNTOLD, Model
from tests.linear.shapes import Shapes, many, maybe, name, nothing, text, truth


class Queue(Model):
    """Values in a row: each is pushed at the end, once, and popped at the begin."""

    shapes: ClassVar[Shapes] = {
        "push": ((text,), nothing),
        "pop": ((), maybe(text)),
        "read_all": ((), many(text)),
    }

    def __init__(self) -> None:
        super().__init__(())

    def apply(
        self, state: tuple[bytes, ...], kind: str, arguments: tuple[Any, ...]
    ) -> tuple[tuple[bytes, ...], Any] | None:
        if kind == "push":
            return (*state, arguments[0]), None
        if kind == "read_all":
            return state, state
        return (state[1:], state[0]) if state else (state, None)

    def for_history(self, operations: Sequence[Operation]) -> Model:
        super().for_history(operations)
        pushed = [one.arguments[0] for one in operations if one.kind == "push"]
        if len(set(pushed)) < len(pushed):
            return self
        return _QueueOfHistory([one for one in operations if one.outcome is Outcome.OK])


class _QueueOfHistory(Queue):
    """A queue that knows the answers, so that wrong orders of pushes end at once."""

    def __init__(self, known: Sequence[Operation]) -> None:
        super().__init__()
        pops = [one for one in known if one.kind == "pop" and one.result is not None]
        self._pops = {one.result: one for one in pops}
        # Two values that were read side by side were so from the push of the second one on.
        pairs = [pair for one in known if one.kind == "read_all" for pair in pairwise(one.result)]
        self._next = dict(pairs)
        self._previous = {second: first for first, second in pairs}

    def apply(
        self, state: tuple[bytes, ...], kind: str, arguments: tuple[Any, ...]
    ) -> tuple[tuple[bytes, ...], Any] | None:
        if kind == "push" and not self._fits_behind(state, arguments[0]):
            return None
        if kind == "pop" and not arguments and state and state[0] in self._pops:
            return None  # an unknown pop, and a known one needs the value
        return super().apply(state, kind, arguments)

    def arguments(self, operation: Operation, arguments: tuple[Any, ...]) -> tuple[Any, ...]:
        is_known_pop = operation.kind == "pop" and operation.outcome is Outcome.OK
        return (operation.result,) if is_known_pop else arguments

    def _fits_behind(self, state: tuple[bytes, ...], value: bytes) -> bool:
        """Return whether a value can follow the existing ones."""
        last = state[-1] if state else None
        if self._previous.get(value, last) != last:
            return False
        if last is not None and self._next.get(last, value) != value:
            return False
        return not any(self._leaves_before(value, each) for each in state)

    def _leaves_before(self, value: bytes, other: bytes) -> bool:
        """Tell whether a value is surely popped before another one is."""
        pop, later = self._pops.get(value), self._pops.get(other)
        if pop is None or later is None:
            return False
        if pop.connection == later.connection:  # a pipeline keeps its order
            return pop.invoked < later.invoked
        assert pop.completed is not None
        return pop.completed < later.invoked


class MemberSet(Model):
    """A set of a few members, which come and go.

    `draw_member` removes one by chance; by itself the model takes the first, and for a history the
    one that the client was told.
    """

    shapes: ClassVar[Shapes] = {
        "add_member": ((name,), truth),
        "remove_member": ((name,), truth),
        "has_member": ((name,), truth),
        "draw_member": ((), maybe(name)),
        "read_all": ((), many(name)),
    }

    def __init__(self) -> None:
        super().__init__(frozenset())

    def apply(
        self, state: frozenset[bytes], kind: str, arguments: tuple[Any, ...]
    ) -> tuple[frozenset[bytes], Any] | None:
        if kind == "read_all":
            return state, tuple(sorted(state))
        if kind == "draw_member":
            member = arguments[0] if arguments else min(state, default=None)
            if member is None:
                return None if state else (state, None)
            return (state - {member}, member) if member in state else None
        (member,) = arguments
        is_there = member in state
        if kind == "has_member":
            return state, is_there
        if kind == "add_member":
            return state | {member}, not is_there
        return state - {member}, is_there

    def arguments(self, operation: Operation, arguments: tuple[Any, ...]) -> tuple[Any, ...]:
        return (operation.result,) if operation.kind == "draw_member" else arguments

    def for_history(self, operations: Sequence[Operation]) -> Model:
        super().for_history(operations)
        if any(one.kind in {"remove_member", "draw_member"} for one in operations):
            return self
        return _GrowingSet([one for one in operations if one.outcome is Outcome.OK])


class _GrowingSet(MemberSet):
    """A set without removals that knows the answers, so that wrong orders of adds end at once."""

    def __init__(self, known: Sequence[Operation]) -> None:
        super().__init__()
        self._reads = {frozenset(one.result) for one in known if one.kind == "read_all"}
        self._added = {one.arguments[0] for one in known if one.kind == "add_member" and one.result}

    def apply(
        self, state: frozenset[bytes], kind: str, arguments: tuple[Any, ...]
    ) -> tuple[frozenset[bytes], Any] | None:
        if kind != "add_member":
            return super().apply(state, kind, arguments)
        member, is_known = arguments
        if member in self._added and not is_known:
            return None  # a known add found the member absent, so an unknown one has no effect
        grown = state | {member}
        # Each read saw an earlier state or will see a later one.
        if all(seen <= state or grown <= seen for seen in self._reads):
            return grown, member not in state
        return None

    def arguments(self, operation: Operation, arguments: tuple[Any, ...]) -> tuple[Any, ...]:
        is_known = operation.outcome is Outcome.OK
        return (*arguments, is_known) if operation.kind == "add_member" else arguments

    def is_past(self, state: frozenset[bytes], operation: Operation) -> bool:
        if operation.outcome is not Outcome.OK:
            return False
        if operation.kind == "read_all":
            return not state.issubset(operation.result)
        saw_absent = operation.result == (operation.kind == "add_member")
        return saw_absent and operation.arguments[0] in state


class Pool(Model):
    """Values that clients wait for. Any order explains all: `pools.given_once` judges them.

    A client that goes away may have been given a value, which then is put back. So a pool has no
    order, and for a moment may lack a value that nobody gets.
    """

    shapes: ClassVar[Shapes] = {
        "put": ((name, text), nothing),
        "take": ((), maybe(text)),
        "read_part": ((name,), many(text)),
    }

    def __init__(self) -> None:
        super().__init__(None)

    def apply(self, state: None, kind: str, arguments: tuple[Any, ...]) -> tuple[None, Any]:
        return None, None

    def observed(self, operation: Operation) -> Any:
        return UNTOLD
