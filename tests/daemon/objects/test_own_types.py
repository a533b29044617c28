"""Fields of the application's own types are read by their parsers, and nothing else runs."""

from ipaddress import IPv4Address
from pathlib import Path
from typing import Annotated

import pytest
from pydantic import (
    AfterValidator,
    BaseModel,
    BeforeValidator,
    HttpUrl,
    PlainSerializer,
    PlainValidator,
    RootModel,
    SecretStr,
    create_model,
    field_serializer,
    field_validator,
)
from pydantic_core import core_schema

from rafterd.objects import DictState2, Equals, InvalidArgument, SyncDict, UndecodableValue
from rafterd.objects.values import Values
from tests.daemon.objects.kit import Local


class Money:
    """It has no `__eq__`."""

    def __init__(self, cents):
        self.cents = int(cents)

    def __repr__(self):
        return f"{type(self).__name__}({self.cents})"


class Schematic(Money):
    @classmethod
    def __get_pydantic_core_schema__(cls, _source, _handler):
        return core_schema.no_info_after_validator_function(
            cls,
            core_schema.int_schema(),
            serialization=core_schema.plain_serializer_function_ser_schema(lambda it: it.cents),
        )


def parsed(value):
    return value if isinstance(value, Money) else Money(value)


def stored(model, reader=None):
    return Values(reader or type(model)).unpack(Values(type(model)).pack(model), "key")


IN_CENTS = PlainSerializer(lambda money: money.cents)
Plain = Annotated[Money, PlainValidator(parsed), IN_CENTS]


class Login(BaseModel, arbitrary_types_allowed=True):
    password: Annotated[SecretStr, AfterValidator(lambda s: SecretStr(f"#{s.get_secret_value()}"))]


class Decorated(Login):
    total: Money

    @field_validator("total", mode="before")
    @classmethod
    def parse(cls, value):
        return parsed(value)

    @field_serializer("total")
    def show(self, money):
        return money.cents


def bill_of(kind):
    return create_model("Bill", __base__=Login, total=(kind, ...))


@pytest.mark.parametrize(
    ("cls", "total"),
    [
        (bill_of(Plain), 5),
        (bill_of(dict[str, list[Plain | None]]), {"a": [5, None]}),
        (bill_of(Annotated[Money, BeforeValidator(parsed), IN_CENTS]), 5),
        (bill_of(Annotated[Plain, AfterValidator(lambda money: Money(2 * money.cents))]), 5),
        (bill_of(Annotated[int, AfterValidator(Money), IN_CENTS]), 5),
        (bill_of(Schematic), 5),
        (bill_of(RootModel[Plain]), 5),
        (bill_of(tuple[HttpUrl, Path, IPv4Address]), ("https://example.org", "a", "10.0.0.1")),
        (Decorated, 5),
    ],
)
def test_a_type_of_ones_own_comes_back_and_other_validators_do_not_run(cls, total):
    bill = cls(password="tulip", total=total)
    found = stored(stored(RootModel[list[cls]]([bill]))).root[0]
    assert (repr(found), found.password.get_secret_value()) == (repr(bill), "#tulip")


@pytest.mark.parametrize("kind", [Plain, Schematic])
def test_a_type_of_ones_own_may_become_optional_but_no_other(kind):
    bill = bill_of(kind)(password="a", total=5)
    assert stored(bill, bill_of(kind | None)).total.cents == 5
    with pytest.raises(UndecodableValue, match=r"Bill\.total"):
        stored(bill, bill_of(list[kind]))


def test_a_parser_that_would_change_the_value_refuses_the_write():
    kind = Annotated[Money, PlainValidator(lambda euros: Money(100 * euros)), IN_CENTS]
    with pytest.raises(InvalidArgument, match=r"Bill\.total.*do not give this Money back"):
        stored(bill_of(kind)(password="a", total=5))


def test_a_value_of_an_earlier_release_equals_what_was_read_from_it():
    group = Local(DictState2)
    bills = SyncDict(group, bill := create_model("Bill", total=Plain))
    SyncDict(group, str).set("key", '{"total":5}')  # as 0.8.0 stored it
    assert not bills.compare_and_set("key", bill(total=4), bill(total=6))
    assert bills.commit([Equals("key", bills.get("key"))], [])
    assert bills.compare_and_set("key", bills.get("key"), bill(total=6))
