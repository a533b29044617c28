"""Which of the values that `tx.items` cannot decode stop a transaction."""

from dataclasses import make_dataclass
from enum import Enum
from typing import Literal, NamedTuple

import msgspec
import pytest
from pydantic import RootModel, create_model

from rafterd.objects import DictState2, InvalidArgument, SyncDict, UndecodableValue
from tests.daemon.objects.kit import Local

Status = Literal["booked", "paid"]


def model(name, fields):
    return create_model(name, **{key: (annotation, ...) for key, annotation in fields})


def stops(declared, value, written=None, **options):
    group = Local(DictState2)
    SyncDict(group, written or type(value)).set("seat/1", value)

    def count(tx):
        tx.of(int).set("count", len(tx.items("seat/")))

    try:
        SyncDict(group, declared, **options).transact(count)
    except UndecodableValue:
        assert SyncDict(group, int).get("count") is None
        return True
    assert SyncDict(group, int).get("count") == 0
    return False


@pytest.mark.parametrize("define", [make_dataclass, msgspec.defstruct, model])
def test_a_newer_record_stops_a_transaction_and_another_kind_of_record_does_not(define):
    def record(**fields):
        return define("Record", [(key, type(each)) for key, each in fields.items()])(**fields)

    booking = define("Booking", [("kind", Literal["seat"]), ("id", int), ("status", Status)])
    for value, is_newer in (
        (record(kind="seat", id=1, status="held"), True),
        (record(kind="seat", id="b7", status="paid", note=""), True),
        (record(kind="meal", id=1, status="cooked"), False),
        (record(kind="seat", id=1, price=5), False),
        (7, False),
        ("text", False),
        (b"\xff\n", False),
    ):
        assert stops(booking, value) == is_newer
        assert stops(list[booking | None], [value], list[type(value)]) == is_newer
        assert stops(dict[str, booking], {"a": value}, dict[str, type(value)]) == is_newer
        assert not stops(bool, value)


def test_a_new_member_of_an_enumeration_stops_a_transaction():
    class Row(NamedTuple):
        seat: int
        status: Status

    for declared in Status, Enum("State", {"PAID": "paid"}):
        assert [stops(declared, each) for each in ("held", 7)] == [True, False]
    for declared in Row, tuple[int, Status]:
        assert [stops(declared, each) for each in ([1, "held"], [1, 2], [1])] == [
            True,
            False,
            False,
        ]


def test_a_union_of_records_is_stopped_only_by_its_own_kinds():
    either = RootModel[model("A", [("balance", int)]) | model("B", [("status", Status)])]
    assert stops(either, model("B", [("status", str)])(status="held"))
    assert not stops(either, model("C", [("name", str)])(name="ann"))
    tagged = msgspec.defstruct("Seat", [("id", int)], tag=True)
    assert stops(tagged, {"type": "Seat", "number": 1})
    assert not stops(tagged, {"type": "Meal", "id": 1})


def test_a_newer_record_that_omits_most_of_its_fields_stops_a_transaction():
    fields = [("status", Status), ("note", str, ""), ("meal", str, "")]
    sparse = msgspec.defstruct("Booking", fields, omit_defaults=True)
    assert stops(sparse, {"status": "held"})
    assert not stops(sparse, {"status": "open", "balance": 5})


def test_a_new_member_of_an_enumeration_stops_a_transaction_also_as_a_key():
    assert stops(dict[Status, int], {"paid": 1, "held": 2})
    assert not stops(dict[Status, int], {"balance": 5})


@pytest.mark.parametrize("value", ["held", 7, {"status": "paid"}])
def test_the_program_chooses_whether_any_undecodable_value_stops_a_transaction(value, caplog):
    assert stops(Status, value, undecodable="raise")
    assert not stops(Status, value, undecodable="skip")
    assert not caplog.records


def test_another_type_in_a_transaction_has_the_choice_of_the_dict_unless_it_makes_its_own():
    group = Local(DictState2)
    SyncDict(group, str).set("seat/1", "held")
    strict, lax = (SyncDict(group, str, undecodable=each) for each in ("raise", "skip"))
    assert lax.transact(lambda tx: [*tx.of(Status).items().undecodable]) == ["seat/1"]
    assert strict.transact(lambda tx: tx.of(Status, undecodable="skip").items()) == {}
    for values, function in (
        (strict, lambda tx: tx.of(int).of(bool).items().undecodable),
        (lax, lambda tx: tx.of(int, undecodable="raise").items()),
        (lax, lambda tx: tx.of(int).get("seat/1")),
    ):
        with pytest.raises(UndecodableValue, match="seat/1"):
            values.transact(function)
    with pytest.raises(InvalidArgument, match='"raise" or "skip", not \'ignore\''):
        SyncDict(group, str, undecodable="ignore")


def test_without_a_choice_a_value_that_was_left_out_unseen_is_logged_once(caplog):
    group = Local(DictState2)
    SyncDict(group, str).set("seat/1", "held")
    values = SyncDict(group, int)
    assert values.transact(lambda tx: [*tx.items().undecodable]) == ["seat/1"]
    assert not caplog.records
    for _ in range(3):
        assert values.transact(lambda tx: len(tx.items()) + len(tx.of(bool).items())) == 0
    (message,) = caplog.messages
    assert "seat/1" in message
    assert "undecodable=" in message
