"""Tests of how the model of a key is found."""

from __future__ import annotations

import pytest

from tests.linear.history import History, HistoryError
from tests.linear.kit import known
from tests.linear.member_models import MemberSet, Pool, Queue
from tests.linear.model_choice import models_by_kind
from tests.linear.models import AppendList, Batch, Counter, Register


def test_the_model_of_a_key_follows_from_its_operations() -> None:
    history = History(
        [
            known("write", b"a", key="register"),
            known("read", key="read only"),
            known("add", 1, result=1, key="counter"),
            known("read", result=0, key="counter only read"),
            known("append", b"a", key="list"),
            known("read_many", (b"x",), result=(None,), key="batch"),
            known("append", b"x", b"a", key="lists"),
            known("read", b"x", key="sub-key"),
            known("pop", key="queue"),
            known("read_all", result=(), key="queue only read"),
            known("read_all", result=(b"a",), key="set"),
            known("add_member", b"a", result=True, key="set"),
            known("read_part", b"1", result=(), key="pool"),
        ]
    )
    model_of_key = models_by_kind(history)
    assert {key: type(model_of_key(key)) for key in history.by_key()} == {
        "register": Register,
        "read only": Register,
        "counter": Counter,
        "counter only read": Counter,
        "list": AppendList,
        "batch": Batch,
        "lists": Batch,
        "sub-key": Batch,
        "queue": Queue,
        "queue only read": Queue,
        "set": MemberSet,
        "pool": Pool,
    }


def test_a_key_of_no_one_model_is_refused() -> None:
    with pytest.raises(HistoryError, match="key 'k' has add, write"):
        models_by_kind(History([known("add", 1, result=1), known("write", b"a")]))
