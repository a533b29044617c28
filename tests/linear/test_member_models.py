"""Tests of the models of values with members."""

from __future__ import annotations

import pytest

from tests.linear.checker import check
from tests.linear.history import History, Operation, Outcome
from tests.linear.kit import answers
from tests.linear.member_models import MemberSet, Pool, Queue
from tests.linear.models import Model


def step(kind: str, *arguments: bytes, result: object = None, at: int) -> Operation:
    """Return an operation that ends at once."""
    return Operation(at, "k", kind, arguments, result, at, at, Outcome.OK)


def lost(kind: str, at: int) -> Operation:
    """Return an operation of unknown outcome."""
    return Operation(at, "k", kind, (), None, at, None, Outcome.UNKNOWN)


def is_explained(model: Model, *operations: Operation) -> bool:
    return check(History(operations), lambda _key: model).is_linearizable


def test_a_queue_answers_as_one_copy_would() -> None:
    steps = [("pop",), ("push", b"a"), ("push", b"b"), ("read_all",), ("pop",), ("pop",)]
    assert answers(Queue(), *steps) == [None, None, None, (b"a", b"b"), b"a", b"b"]


def test_a_set_answers_as_one_copy_would() -> None:
    steps = [
        ("add_member", b"b"),
        ("add_member", b"a"),
        ("add_member", b"a"),
        ("read_all",),
        ("remove_member", b"b"),
        ("has_member", b"b"),
        ("draw_member",),
        ("read_all",),
    ]
    assert answers(MemberSet(), *steps) == [True, True, False, (b"a", b"b"), True, False, b"a", ()]


def test_any_existing_member_may_be_chosen() -> None:
    add_both = [step("add_member", each, result=True, at=at) for at, each in ((1, b"a"), (2, b"b"))]
    for member in (b"a", b"b"):
        assert is_explained(MemberSet(), *add_both, step("draw_member", result=member, at=3))
    assert not is_explained(MemberSet(), *add_both, step("draw_member", result=b"c", at=3))
    assert not is_explained(MemberSet(), *add_both, step("draw_member", at=3))


def test_a_draw_of_unknown_outcome_may_explain_an_absent_member() -> None:
    add = step("add_member", b"a", result=True, at=1)
    look = step("has_member", b"a", result=False, at=3)
    assert is_explained(MemberSet(), add, lost("draw_member", 2), look)
    assert not is_explained(MemberSet(), add, look)


def test_a_pop_of_unknown_outcome_may_have_taken_a_value_that_nobody_got() -> None:
    pushes = [step("push", each, at=at) for at, each in ((1, b"a"), (2, b"b"))]
    second = step("pop", result=b"b", at=4)
    assert is_explained(Queue(), *pushes, lost("pop", 3), second)
    assert not is_explained(Queue(), *pushes, second)
    first = step("pop", result=b"a", at=5)
    assert not is_explained(Queue(), *pushes, lost("pop", 3), second, first)


def test_the_search_has_no_opinion_on_pools() -> None:
    assert is_explained(Pool(), step("take", result=b"a", at=1), step("put", b"1", b"b", at=2))


@pytest.mark.slow
def test_pipelined_pops_tell_the_order_of_many_pushes_of_unknown_outcome() -> None:
    values = [b"%d" % number for number in range(12)]
    pushes = [
        Operation(at, "k", "push", (value,), None, at, None, Outcome.UNKNOWN)
        for at, value in enumerate(values)
    ]
    pops = [
        Operation(99, "k", "pop", (), value, 20 + at, 50, Outcome.OK)
        for at, value in enumerate(reversed(values))
    ]
    last = [step("push", b"last", at=15), step("pop", result=b"last", at=60)]
    history = History([*pushes, *pops, *last])
    assert check(history, lambda _key: Queue(), steps_per_key=100_000).is_linearizable


def test_pipelined_reads_tell_the_order_of_many_adds_to_a_set_that_only_grows() -> None:
    members = [b"%02d" % number for number in range(20)]
    adds = [
        Operation(at, "k", "add_member", (member,), True, at, 50, Outcome.OK)
        for at, member in enumerate(members)
    ]
    reads = [
        Operation(99, "k", "read_all", (), tuple(members[-count:]), 20 + count, 50, Outcome.OK)
        for count in range(1, len(members))
    ]
    history = History([*adds, *reads])
    assert check(history, lambda _key: MemberSet(), steps_per_key=10_000).is_linearizable
