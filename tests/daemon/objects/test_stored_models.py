"""A dict or queue stores a model as validated JSON, and reads it through the reader's model."""

import enum
import functools
import hashlib
import math
import pickle
import threading
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Annotated, Any, Literal
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import msgspec
import pytest
from pydantic import (
    AfterValidator,
    AliasPath,
    Base64Str,
    BaseModel,
    BeforeValidator,
    Field,
    FutureDatetime,
    Json,
    PlainSerializer,
    PrivateAttr,
    SecretStr,
    WrapValidator,
    create_model,
    model_validator,
)

from rafterd.objects import (
    DictState,
    DictState2,
    InvalidArgument,
    SyncDict,
)
from rafterd.objects.shapes import Shape
from rafterd.objects.values import Values
from tests.daemon.objects.kit import Local

PAST = datetime(2020, 1, 1, tzinfo=UTC)


def stored(model, reader=None):
    return Values(reader or type(model)).unpack(Values(type(model)).pack(model), "key")


def day_of(text):
    return date(*map(int, text.split("/")))


def without_prefix(text):
    if not text.startswith("id-"):
        raise ValueError("it lacks the prefix")
    return text[3:]


def hashed(text):
    return hashlib.sha256(text.encode()).hexdigest()


class Size(enum.Enum):
    SMALL = 1


class Address(BaseModel):
    city: str
    floor: int = 0


class Home(Address):
    pass


class Account(BaseModel):
    balance: int = Field(default=10, ge=0, alias="balanceCents")
    address: Address | None = None


AWKWARD = {
    "nothing": (int, 1),
    "secret": (Annotated[SecretStr, Field(min_length=12)], "a long password"),
    "secrets": (dict[str, list[SecretStr]], {"a": ["b"]}),
    "excluded": (Annotated[int, Field(exclude=True)], 1),
    "output alias": (Annotated[int, Field(serialization_alias="other")], 1),
    "divided": (Annotated[int, AfterValidator(lambda n: n // 100)], 500),
    "hashed": (Annotated[str, Field(max_length=9), AfterValidator(hashed)], "tulip"),
    "rejected": (Annotated[str, AfterValidator(without_prefix)], "id-7"),
    "looked up": (Annotated[str, AfterValidator(lambda key: {"a": "b"}[key])], "a"),
    "stripped": (Annotated[str, Field(pattern="-"), AfterValidator(lambda s: s.strip("-"))], "-1"),
    "padded": (Annotated[str, AfterValidator(lambda text: text + "\n")], "a"),
    "subclass": (Address | Home, Home(city="a")),
    "parsed": (Annotated[date, BeforeValidator(day_of)], "2030/1/2"),
    "printed": (Annotated[date, PlainSerializer(lambda day: f"{day:%d %b}")], date(2030, 1, 2)),
    "rounded": (Annotated[float, PlainSerializer(lambda n: round(n))], 1.5),
    "zone": (datetime, datetime(2030, 1, 1, tzinfo=ZoneInfo("Asia/Tokyo"))),
    "binary": (bytes, b"\xff"),
    "infinite": (float, float("inf")),
    "encoded": (tuple[Base64Str, Json[list[int]], SecretStr], ("YQ==", "[1]", "a")),
    "any": (Any, (1, {2})),
}


@pytest.fixture(params=AWKWARD)
def account(request):
    """An account with a further field, which its JSON does not give back."""
    kind, value = AWKWARD[request.param]
    return create_model("Awkward", __base__=Account, more=(kind, ...))(more=value)


@pytest.mark.parametrize("balance", [-490, "many"])
def test_an_invalid_assignment_is_refused(account, balance):
    found = stored(account)
    assert (repr(found), found, found.model_fields_set) == (repr(account), account, {"more"})
    found.balance = balance
    with pytest.raises(InvalidArgument, match="balanceCents: Input should be"):
        stored(found)


def test_an_assigned_value_gets_the_type_of_its_field(account):
    found = stored(account.model_copy(update={"address": {"city": "Oslo"}, "balance": "5"}))
    assert (found.address, found.balance, found.more) == (Address(city="Oslo"), 5, account.more)


def test_a_reader_follows_aliases_and_runs_its_migrations(account):
    class Later(BaseModel):
        amount: int = Field(default=0, alias="balanceCents")

        @model_validator(mode="before")
        @classmethod
        def migrate(cls, data):
            return data | {"balanceCents": 100 * data["balanceCents"]}

    field = type(account).model_fields["more"]
    later = create_model("Later", __base__=Later, more=(field.annotation, field))
    outer = create_model("Outer", inner=(list[type(account)], ...))(inner=[account])
    (found,) = stored(outer, create_model("Outer", inner=(list[later], ...))).inner
    assert (found.amount, found.more, found.model_fields_set) == (1000, account.more, {"more"})


def test_release_6_reads_the_same_values_and_the_reverse(account):
    old, new = Shape(type(account), "the exact form"), Values(type(account))
    assert vars(old.read(new.pack(account))) == vars(account)
    packed = Values(type(account), lambda: True).pack(account)
    for found in old.read(packed), new.unpack(packed, "key"):
        assert (repr(found), found, found.model_fields_set) == (repr(account), account, {"more"})
    assert new.unpack(old.encode(account), "key") == account


def test_a_value_of_release_6_follows_a_renamed_field():
    packed = Shape(Account, "the exact form").encode(Account(balanceCents=500))
    for default in 0, ...:
        later = create_model("Later", amount=(int, Field(default, alias="balanceCents")))
        assert Values(later).unpack(packed, "key").amount == 500


class Order(BaseModel):
    id: UUID = Field(default_factory=uuid4)
    at: datetime = PAST
    price: Decimal = Decimal("1.10")
    weight: float = 0
    tags: set[str] = {"a", "b"}
    stops: dict[int, list[Address]] = {}
    _lock: Any = PrivateAttr(default_factory=threading.Lock)


@pytest.mark.parametrize(
    "model", [Account(), Address(city=""), Order(), Order(stops={1: [Address(city="Å")] * 50})]
)
def test_an_ordinary_model_takes_little_more_than_its_json(model):
    packed, text = Values(type(model)).pack(model), model.model_dump_json(by_alias=True)
    assert msgspec.msgpack.decode(packed).rstrip() == text
    assert len(packed) <= 1.3 * len(text)
    assert stored(model).model_dump(exclude_unset=True) == model.model_dump(exclude_unset=True)


@pytest.mark.parametrize(
    "model", [Order(), Address(city="".join(map(hashed, map(str, range(999)))))]
)
def test_a_value_for_release_6_has_its_unset_fields_and_about_its_size(model):
    old, packed = Shape(type(model), "0.6.0"), Values(type(model), lambda: True).pack(model)
    assert old.read(packed).model_fields_set == old.read(old.encode(model)).model_fields_set
    assert len(packed) < 1.01 * len(old.encode(model))


def test_what_has_become_invalid_can_be_written_back_but_not_made_worse():
    earlier = create_model("Earlier", at=(datetime, PAST), seats=(int, 8), note=(str, ""))
    later = create_model(
        "Later", __base__=earlier, at=(FutureDatetime, ...), seats=(int, Field(le=4))
    )
    found = stored(stored(earlier(), later).model_copy(update={"note": "late"}))
    assert (found.at, found.seats, found.note) == (PAST, 8, "late")
    found.seats = 9
    with pytest.raises(InvalidArgument, match="seats"):
        stored(found)


def test_an_assigned_text_is_normalized():
    user = create_model("User", mail=(Annotated[str, AfterValidator(str.lower)], ""))()
    assert stored(user.model_copy(update={"mail": "Ann"})).mail == "ann"


def test_the_factory_of_an_attribute_outside_the_json_does_not_replace_it():
    days = [1]

    class Dated(BaseModel):
        day: int = Field(default_factory=lambda: days[-1], exclude=True)
        _day: int = PrivateAttr(default_factory=lambda: days[-1])

    packed = Values(Dated).pack(model := Dated())
    days.append(2)
    assert Values(Dated).unpack(packed, "key") == model


class Span(BaseModel):
    first: int = 0
    last: int = 0
    _owner: str = ""

    @model_validator(mode="after")
    def check(self):
        if self.first > self.last:
            raise ValueError("it ends too early")
        return self


def test_a_private_attribute_arrives_and_the_validator_of_the_model_refuses():
    span = Span()
    span._owner = "ann"
    span = stored(span)
    assert span._owner == "ann"
    span.first = 1
    with pytest.raises(InvalidArgument, match="ends too early"):
        stored(span)


@pytest.mark.parametrize(
    ("field", "data"),
    [
        ((str, None), {}),
        ((dict[tuple[int, int], int], ...), {"more": {(1, 2): 3}}),
        ((dict[Size, Literal[Size.SMALL]], ...), {"more": {Size.SMALL: Size.SMALL}}),
        ((Annotated[str, AfterValidator(lambda text: text or None)], ...), {"more": ""}),
        ((Annotated[date, Field(strict=True), BeforeValidator(lambda day: day)], date.min), {}),
        ((str, Field(default="", min_length=1)), {}),
        ((int, Field(validation_alias=AliasPath("a", 0))), {"a": [1]}),
        ((Annotated[list[str], BeforeValidator(str.split)], ...), {"more": "a b"}),
        ((Annotated[str, AfterValidator(str.split)], ...), {"more": "a b"}),
    ],
)
@pytest.mark.filterwarnings("ignore:Pydantic serializer")
def test_a_model_that_would_refuse_its_own_output_is_accepted(field, data):
    model = create_model("Odd", __base__=Account, more=field)(**data)
    assert stored(model) == model
    with pytest.raises(InvalidArgument, match="balanceCents"):
        stored(model.model_copy(update={"balance": -1}))


def test_a_subclass_is_read_as_the_declared_class_and_another_class_is_refused():
    flat, values = create_model("Flat", __base__=Address, door=(int, 1))(city="a"), Values(Address)
    assert values.unpack(values.pack(flat), "key") == Address(city="a")
    assert stored(Account(address=flat)).address == Address(city="a")
    for wrong in Account(), "{}", 1, {"city": "a"}, b"{}\n \t \t":
        with pytest.raises(InvalidArgument):
            values.pack(wrong)


class Signup(BaseModel):
    password: str
    repeated: str | None

    @model_validator(mode="after")
    def check(self):
        if self.password != self.repeated:
            raise ValueError("they differ")
        self.repeated = None
        return self


def test_a_validator_refuses_only_where_it_accepts_what_was_read():
    club = stored(create_model("Club", users=(list[Signup], []), spans=(list[Span], [Span()]))())
    for password in "ab":
        club.users.append(Signup(password=password, repeated=password))
        club = stored(club)
    assert [each.password for each in club.users] == ["a", "b"]
    club.spans[0].first = 1
    for each in club, club.model_copy(), club.model_copy(deep=True):
        with pytest.raises(InvalidArgument, match="ends too early"):
            stored(each)


def unchanged(number):
    return number


@functools.wraps(unchanged)
def negated(number):
    return -abs(unchanged(number))


def negated_in_place(numbers):
    numbers[:] = [-abs(each) for each in numbers]
    return numbers


REWRITTEN = [
    (Annotated[int, Field(gt=0), AfterValidator(lambda n: -abs(n))], 5),
    (Annotated[float, Field(gt=0), AfterValidator(lambda n: round(n, 2))], 0.001),
    (Annotated[int, Field(le=100), AfterValidator(lambda n: 100 * n)], 5),
    (Annotated[Literal["a"], AfterValidator(str.upper)], "a"),
    (Annotated[int, AfterValidator(lambda n: f"#{n}")], 5),
    (Annotated[str, AfterValidator(without_prefix)], "id-7"),
    (list[Annotated[str, AfterValidator(without_prefix)]], ["id-7"]),
    (Annotated[int, Field(gt=0), AfterValidator(negated)], 5),
    (Annotated[int, Field(gt=0), AfterValidator(lambda _, low=-1: low)], 5),
    (Annotated[list[Annotated[int, Field(gt=0)]], AfterValidator(negated_in_place)], [5]),
]


@pytest.mark.parametrize(("kind", "value"), REWRITTEN)
@pytest.mark.filterwarnings("ignore:Pydantic serializer")
def test_what_a_validator_has_made_can_be_written_back_and_patched_in(kind, value):
    cls = create_model("Odd", __base__=Account, more=(kind | None, None))
    made = cls(more=value)
    assert stored(stored(made)) == made
    assert stored(stored(cls()).model_copy(update={"more": made.more})) == made
    with pytest.raises(InvalidArgument, match="balanceCents"):
        stored(made.model_copy(update={"balance": -1}))


def in_cents(number):
    return round(number, 2)


@pytest.mark.parametrize(
    ("kind", "valid", "invalid"),
    [
        (Annotated[float, Field(ge=0), AfterValidator(in_cents)], 10, -69.4001),
        (Annotated[float, Field(ge=0), AfterValidator(in_cents)], 0, -0.111),
        (Annotated[Decimal, Field(ge=0), AfterValidator(in_cents)], 10, Decimal("-1.001")),
        (Annotated[float, Field(ge=0), BeforeValidator(in_cents)], 10, -69.4001),
        (Annotated[float, Field(ge=0), WrapValidator(lambda n, f: in_cents(f(n)))], 10, -0.111),
        (Annotated[float, AfterValidator(in_cents), Field(ge=0)], 10, -69.4001),
        (Annotated[int, Field(ge=0), BeforeValidator(abs)], 10, -5),
        (Annotated[int, AfterValidator(abs), Field(ge=0)], 10, -5),
        (Annotated[list[int], Field(max_length=2), AfterValidator(sorted)], [1], [3, 2, 1]),
        (Annotated[list[int], Field(max_length=2), AfterValidator(sorted)], [], [3, 2, 1]),
    ],
)
def test_a_field_that_its_validator_would_change_is_checked_too(kind, valid, invalid):
    wallet = create_model("Wallet", content=(kind, ...))
    found = stored(create_model("Owner", wallets=(list[wallet], ...))(wallets=[{"content": valid}]))
    found.wallets[0].content = invalid
    with pytest.raises(InvalidArgument, match=r"wallets\.0\.content"):
        stored(found)


class Purse(BaseModel):
    balance: float = Field(0, ge=0)

    @model_validator(mode="after")
    def in_cents(self):
        self.balance = round(self.balance, 2)
        return self


def purse_with(kind, bounds, validator):
    return create_model("Purse", balance=(Annotated[kind, bounds, AfterValidator(validator)], 0))


@pytest.mark.parametrize("balance", ["-69.4", "-69.4001", "-0.01"])
@pytest.mark.parametrize(
    ("cls", "number"),
    [
        (Purse, float),
        (purse_with(float, Field(ge=0), in_cents), float),
        (purse_with(float | None, Field(gt=0), lambda n: n if n is None else round(n, 2)), float),
        (purse_with(Decimal, Field(ge=0), lambda n: n.quantize(Decimal("0.01"))), Decimal),
    ],
)
def test_a_rounded_field_keeps_its_bounds_in_a_model_that_was_never_read(cls, number, balance):
    purse = cls(balance=10)
    purse.balance = number(balance)
    with pytest.raises(InvalidArgument, match="balance"):
        stored(purse)


@pytest.mark.parametrize(
    ("bounds", "validator", "given"),
    [
        (Field(gt=0), in_cents, 0.001),
        (Field(lt=1), in_cents, 0.999),
        (Field(ge=0.004), in_cents, 0.004),
        (Field(ge=30), lambda n: round(n, -2), 30),
        (Field(ge=0), lambda n: round(-abs(n), 2), 5),
        (Field(ge=0), lambda n: round(n - 7, 2), 5),
        (Field(le=100), lambda n: round(math.exp(n)), 5),
    ],
)
def test_a_validator_that_rounds_may_itself_pass_a_bound(bounds, validator, given):
    purse = purse_with(float, bounds, validator)(balance=given)
    assert stored(purse) == purse


def test_a_purse_that_an_earlier_release_has_overdrawn_can_be_paid_into():
    purse = Values(Purse).unpack(msgspec.msgpack.encode('{"balance":-69.4}'), "key")
    purse.balance = -50
    assert stored(purse).balance == -50


def test_a_validator_that_stamps_a_model_does_not_excuse_it_from_another():
    class Stamped(Span):
        version: UUID | None = None

        @model_validator(mode="after")
        def stamp(self):
            self.version = uuid4()
            return self

    with pytest.raises(InvalidArgument, match="ends too early"):
        stored(stored(Stamped()).model_copy(update={"first": 1}))


class InCents(BaseModel):
    more: int = Field(le=1000)

    @model_validator(mode="before")
    @classmethod
    def convert(cls, data):
        return {"more": 100 * data["more"]}


@pytest.mark.parametrize(
    "kind",
    [
        Annotated[int, Field(le=1000), BeforeValidator(lambda n: 100 * n)],
        Annotated[int, AfterValidator(lambda n: 100 * n), Field(le=1000)],
        None,
    ],
)
def test_a_constraint_is_checked_on_the_written_value_and_not_on_one_converted_twice(kind):
    found = stored((create_model("Price", more=(kind, ...)) if kind else InCents)(more=5))
    assert stored(found.model_copy(update={"more": 1000})).more == 1000
    with pytest.raises(InvalidArgument, match="more"):
        stored(found.model_copy(update={"more": 1001}))


class Payment(Account):
    amount: int = Field(gt=0)
    is_refund: bool = False

    @model_validator(mode="after")
    def check(self):
        self.sign()
        return self

    def sign(self):
        self.amount = -abs(self.amount) if self.is_refund else self.amount


def test_only_the_field_that_a_model_assigns_may_break_its_constraint():
    refund = Payment(amount=5, is_refund=True)
    assert stored(stored(refund)).amount == -5
    for model, name in (refund, "balance"), (stored(Payment(amount=5)), "amount"):
        with pytest.raises(InvalidArgument, match=name):
            stored(model.model_copy(update={name: -1}))


def test_a_field_may_be_assigned_by_a_closure_or_by_a_method_of_an_inner_model():
    class Line(BaseModel):
        cents: int = Field(gt=0)

        def reverse(self):
            self.cents = -abs(self.cents)
            return self.cents

    def settle(refund):
        refund.total = sum(each.reverse() for each in refund.lines)

    class Refund(BaseModel):
        lines: list[Line]
        total: int = Field(0, ge=0)

        def model_post_init(self, _):
            settle(self)

    refund = Refund(lines=[Line(cents=5)])
    assert stored(stored(refund)) == refund


@pytest.mark.parametrize("edit", [{"home": {"floor": 2}}, {"pair": (1,)}, {"rate": -math.inf}])
@pytest.mark.filterwarnings("ignore:Pydantic serializer")
def test_a_missing_part_or_a_value_that_json_lacks_hides_no_error(edit):
    class Mixed(BaseModel):
        home: Address = Address(city="a")
        pair: tuple[int, int] = ()  # pydantic checks no default
        rate: Annotated[float, Field(ge=0)] | None = math.nan

    for model in Mixed(), stored(Mixed()):
        with pytest.raises(InvalidArgument, match=next(iter(edit))):
            stored(model.model_copy(update=edit))


def test_an_optional_nan_does_not_become_none():
    assert math.isnan(stored(create_model("Reading", x=(float | None, ...))(x=math.nan)).x)


def test_an_assignment_that_pydantic_has_validated_is_accepted():
    cls = create_model("Price", __config__={"validate_assignment": True}, net=(REWRITTEN[1][0], 1))
    price = stored(cls(net=2))
    price.net = 0.001
    assert stored(price).net == 0


def even_by_condition(number):
    if number % 2:
        raise ValueError("it is odd")
    return number


def even_by_generator(number):
    if any(number % each for each in (1, 2)):
        raise ValueError("it is odd")
    return number


def even_by_local(number):
    if (half := number // 2) != number - half:
        raise ValueError("it is odd")
    return number


@pytest.mark.parametrize("even", [even_by_condition, even_by_generator, even_by_local])
def test_a_validator_that_only_checks_excuses_nothing(even):
    cls = create_model("Even", n=(Annotated[int, Field(ge=0), AfterValidator(even)] | None, None))
    for model, number in (cls(), -2), (stored(cls()), 1):
        with pytest.raises(InvalidArgument):
            stored(model.model_copy(update={"n": number}))


def test_a_value_stays_readable_whichever_exception_its_validator_raises_later():
    rooms = {"a": "a"}
    cls = create_model("Stay", room=(Annotated[str, AfterValidator(lambda key: rooms[key])], ...))
    packed = Values(cls).pack(cls(room="a"))
    rooms.clear()
    assert stored(Values(cls).unpack(packed, "key")).room == "a"


def test_a_pickle_of_a_model_that_was_read_needs_no_rafter():
    assert b"rafterd" not in pickle.dumps(stored(Account()))


@pytest.mark.parametrize(("name", "kind"), [("city", str), ("floor", int)])
def test_a_subclass_with_other_aliases_keeps_its_values(name, kind):
    cls = create_model("Form", __base__=Address, **{name: (kind, Field(alias="other"))})
    data, values = {"city": "a", "floor": 2}, Values(Address)
    assert values.unpack(values.pack(cls(**data, other=data[name])), "key") == Address(**data)


def test_a_value_that_release_6_has_not_normalized_can_be_swapped():
    cls = create_model("User", mail=(Annotated[str, AfterValidator(str.lower)], ""))
    users = SyncDict(group := Local(DictState2), cls)
    group(DictState.set, "a", Shape(cls, "0.6.0").encode(cls().model_copy(update={"mail": "Ann"})))
    assert not users.compare_and_set("a", cls(mail="bob"), None)
    assert users.compare_and_set("a", users.get("a"), None)
