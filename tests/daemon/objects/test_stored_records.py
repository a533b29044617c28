"""A dict or queue returns a record as it was written, or raises. No error shows a value."""

import enum
import functools
import traceback
import uuid
from collections import defaultdict
from dataclasses import asdict, dataclass, field, make_dataclass
from datetime import datetime, time
from decimal import Decimal
from typing import Annotated, Any, Literal, NamedTuple, TypedDict, cast
from zoneinfo import ZoneInfo

import msgspec
import pytest
from pydantic import AfterValidator, BaseModel, Field, SecretStr, create_model

from rafterd.objects import DictState2, InvalidArgument, Put, SyncDict, UndecodableValue
from rafterd.objects.values import Values
from tests.daemon.objects.kit import Local, as_release_6_stored


def stored(value, kind=None, reader=None):
    kind = kind or type(value)
    return Values(reader or kind).unpack(Values(kind).pack(value), "key")


@dataclass(frozen=True)
class Price:
    amount: int
    id: str = field(init=False)

    def __post_init__(self):
        if self.amount < 0:
            raise ValueError("it is negative")
        vars(self).update(amount=100 * self.amount, id=uuid.uuid4().hex)

    @functools.cached_property
    def euros(self):
        return self.amount // 100


class Credit(msgspec.Struct, tag=True, rename="upper"):
    amount: int

    def __post_init__(self):
        self.amount *= 100


class Debit(Credit): ...


class Row(Credit, array_like=True): ...


class Pair(NamedTuple):
    price: Price
    number: int = 1


class Form(TypedDict, total=False):
    price: Price


class Order(BaseModel):
    price: Price


PRICE = Price(5)
BERLIN = ZoneInfo("Europe/Berlin")
Role = enum.StrEnum("Role", {"ADMIN": "admin"})
Level = enum.IntEnum("Level", {"LOW": 1})
Open = create_model("Open", __config__={"extra": "allow"}, item=(Any, None))


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Price, PRICE),
        (list[float | int | Credit | Debit | None], [Debit(5), Credit(5), None, 1, 1.0]),
        (tuple[Pair, Form, Form, Row], (Pair(PRICE), {"price": PRICE}, {}, Row(5))),
        (dict[Price, frozenset[Price]], {PRICE: frozenset([PRICE])}),
        (Order, Order(price=PRICE)),
    ],
)
def test_no_read_runs_a_post_init(kind, value):
    assert PRICE.euros == 5
    assert repr(stored(stored(value, kind), kind)) == repr(value)


def test_a_value_of_an_earlier_release_is_read_as_it_was_written():
    assert Values(Price).unpack(msgspec.msgpack.encode(PRICE), "key") == PRICE


@pytest.mark.parametrize("later", [tuple[Price], tuple[Price, Price, int]])
def test_a_tuple_of_another_length_is_not_read(later):
    with pytest.raises(UndecodableValue, match="length"):
        stored((PRICE, PRICE), tuple[Price, Price], later)


def test_a_post_init_still_refuses_an_edit():
    price = Price(5)
    vars(price)["amount"] = -1
    with pytest.raises(InvalidArgument, match="it is negative"):
        stored(price)


@dataclass
class Payment:
    amount: Decimal
    note: str = ""


@dataclass
class CardPayment(Payment):
    card: str = ""


@dataclass
class Indexed:
    names: list[str]

    def __post_init__(self):
        self.index = set(self.names)


@pytest.mark.parametrize(
    ("kind", "value", "text"),
    [
        (Payment, CardPayment(Decimal(5), card="visa"), "CardPayment would become a Payment"),
        (list[Payment], [{"amount": Decimal(5), "note": ""}], "dict would become a Payment"),
        (Payment, Payment(cast("Any", "5")), r"`Payment\.amount` \(Decimal\): its str"),
        (Indexed, Indexed(["a"]), r"`Indexed\.index` \(set\) would be lost"),
        (Any, Payment(Decimal(5)), "Payment would become a dict"),
        (dict[str, Any], {"a": (1, 2)}, "tuple would become a list"),
        (Any, datetime.min, "datetime would become a str"),
        (Form, {"other": 1}, "an unknown field"),
        (Form, {"price": PRICE, "other": 1}, "other keys"),
        (Any, [Role.ADMIN], "Role would become a str: convert it first"),
        (dict[int, int], {Level.LOW: 1}, "Level would become a int"),
        (Open, Open(item=Level.LOW), r"`Open\.item` \(int\): its Level"),
        (Open, Open(other=Role.ADMIN), "an extra attribute of Open .* its Role"),
        (dict[str, int], defaultdict(int), "defaultdict would become a dict"),
        (time, time(9, tzinfo=BERLIN), "would lose its zone: give it a UTC offset"),
    ],
)
def test_a_write_refuses_what_it_would_have_to_convert(kind, value, text):
    with pytest.raises(InvalidArgument, match=text):
        stored(value, kind)


def test_a_datetime_keeps_its_offset_and_in_a_model_also_its_zone():
    repeated = datetime(2026, 10, 25, 2, 30, tzinfo=BERLIN, fold=1)
    assert stored(repeated).isoformat() == "2026-10-25T02:30:00+01:00"
    assert stored(repeated.replace(tzinfo=None)) == repeated.replace(tzinfo=None)
    for each in repeated, repeated.timetz(), repeated.replace(tzinfo=None):
        assert repr(stored(Open(item=each)).item) == repr(each)


def test_a_member_may_be_assigned_to_a_model_that_uses_the_values_of_enums():
    user = create_model("User", __config__={"use_enum_values": True}, role=Role)(role="admin")
    user.role = Role.ADMIN
    assert stored(user).role is Role.ADMIN


def test_a_renamed_key_of_a_typed_dict_needs_a_migration():
    class Old(TypedDict, total=False):
        euros: int
        note: str

    class New(TypedDict, total=False):
        cents: int
        note: str

    assert stored({"note": "tea"}, Old, New) == {"note": "tea"}
    with pytest.raises(UndecodableValue, match=r"New\.cents.*migrate_stored"):
        stored([{"euros": 5}], list[Old], list[New])
    cast("Any", New).migrate_stored = lambda fields: {"cents": 100 * fields["euros"]}
    assert stored({"euros": 5}, Old, New) == {"cents": 500}


def test_a_cached_hash_is_computed_again():
    @dataclass
    class Point:  # with what attrs generates for `cache_hash=True`
        x: int

        def __post_init__(self):
            self._attrs_cached_hash = None

        def __hash__(self):
            self._attrs_cached_hash = self._attrs_cached_hash or hash(self.x)
            return self._attrs_cached_hash

    assert stored({Point(1)}, set[Point]) == {Point(1)}


def test_a_refused_write_is_not_called_an_older_value():
    with pytest.raises(InvalidArgument, match=r"Box\.payment") as raised:
        stored(in_model(Payment)(payment=CardPayment(Decimal(5))))
    assert "migrate_stored" not in str(raised.value)


def in_model(cls):
    return create_model("Box", payment=cls)


def read_as(later, is_in_model):
    payment = Payment(Decimal(5), "tea")
    if is_in_model:
        return stored(in_model(Payment)(payment=payment), reader=in_model(later)).payment
    return stored([payment], list[Payment], list[later])[0]


@pytest.mark.parametrize("is_in_model", [False, True])
def test_a_field_may_be_added_or_removed_but_a_renamed_one_needs_a_migration(is_in_model):
    def later(*fields, **namespace):
        cls = make_dataclass("Payment", fields, namespace=namespace)
        return asdict(read_as(cls, is_in_model))

    def migrate(_cls, fields):
        return {"cents": int(100 * Decimal(fields["amount"]))} if "amount" in fields else fields

    assert later(("note", str)) == {"note": "tea"}
    assert later(("amount", Decimal), ("note", str), ("tip", int, 3))["tip"] == 3
    with pytest.raises(UndecodableValue, match=r"Payment\.cents.*unknown field.*migrate_stored"):
        later(("cents", int, 0))
    assert later(("cents", int, 0), migrate_stored=classmethod(migrate)) == {"cents": 500}
    with pytest.raises(UndecodableValue, match=r"Payment\.cents"):
        later(("cents", list[int]), migrate_stored=classmethod(migrate))


def test_a_migration_that_changes_present_values_refuses_their_writes():
    def migrate(_cls, fields):
        return {"cents": 100 * fields["cents"]}

    cls = make_dataclass(
        "Cents", [("cents", int)], namespace={"migrate_stored": classmethod(migrate)}
    )
    with pytest.raises(InvalidArgument, match=r"Cents\.cents"):
        stored(cls(5))


SECRET = "".join(["tul", "ip"])


def is_known(text):
    raise ValueError(f"{text} is not known")


def shown(call):
    with pytest.raises((InvalidArgument, UndecodableValue)) as raised:
        call()
    text = "".join(traceback.format_exception(raised.value))
    assert SECRET not in text
    return str(raised.value)


@pytest.mark.parametrize("kind", [int, Role, Literal["a"], uuid.UUID, dict[str, int]])
def test_an_error_names_the_field_and_never_the_value(kind):
    login, model = create_model("Login", token=SecretStr), create_model("Login", token=kind)
    record = make_dataclass("Login", [("token", kind)])
    forms = (
        Values(login).pack(login(token=SECRET)),
        as_release_6_stored(login(token=SECRET)),
        msgspec.msgpack.encode(f'{{"token":"{SECRET}"}}'),
    )
    for packed in forms:
        assert "token" in shown(functools.partial(Values(model).unpack, packed, "key"))
    plain = msgspec.msgpack.encode({"token": SECRET})
    assert "token" in shown(lambda: Values(record).unpack(plain, "key"))
    assert "token" in shown(lambda: stored(record(SECRET)))
    assert "token" in shown(lambda: stored(model.model_construct(token=SECRET)))


def test_no_error_shows_an_unknown_key_or_the_name_of_an_extra_attribute():
    strict = msgspec.defstruct("Strict", [], forbid_unknown_fields=True)
    for reader in Payment, Form, strict:
        shown(functools.partial(stored, {SECRET: 1}, dict[str, int], reader))
    closed = create_model("Open", __config__={"extra": "forbid"})
    shown(lambda: stored(Open(**{SECRET: 1}), reader=closed))
    for value in object(), PRICE:
        shown(functools.partial(stored, Open(**{SECRET: value})))


def test_neither_a_validator_nor_a_wrong_call_shows_a_value():
    for kind in Annotated[str, AfterValidator(is_known)], Annotated[str, Field(pattern="^a$")]:
        model = create_model("Login", token=kind).model_construct(token=SECRET)
        assert "Login.token" in shown(functools.partial(stored, model))
    values = SyncDict(Local(DictState2), str)
    assert "Put(int, str" in shown(lambda: values.commit([], [Put(1, SECRET)]))
