"""A value that its caller has accepted stays readable, as it was sent."""

# ruff: noqa: RUF012

from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Annotated, Any, Generic, NamedTuple, NewType, TypedDict, TypeVar
from zoneinfo import ZoneInfo

import msgspec
import pytest

from rafterd.objects import InvalidArgument, UndecodableValue, command, version
from rafterd.objects.values import Values
from tests.daemon.objects.kit import Replica

T = TypeVar("T")
REFUSALS: list[type[Exception]] = []


@pytest.fixture(autouse=True)
def _no_refusals():
    yield
    REFUSALS.clear()


def check(_record):
    if REFUSALS:
        raise REFUSALS[0]("the day has passed")


@dataclass(frozen=True)
class Slot:
    day: int

    def __post_init__(self):
        check(self)


class Seat(msgspec.Struct, frozen=True, tag=True, rename="upper", omit_defaults=True):
    slot: Slot
    row: int = 1

    def __post_init__(self):
        check(self)


class Box(Seat, frozen=True): ...


class Row(msgspec.Struct, array_like=True, tag=True):
    slot: Slot


@dataclass
class Page(Generic[T]):
    items: list[T] = field(default_factory=list)


@dataclass
class Slots(Page[Slot]):
    rest: "Slots | None" = None


class Pair(NamedTuple):
    name: str
    slot: Slot


class Form(TypedDict, total=False):
    slot: Slot
    note: str


Held = NewType("Held", Slot)
SLOT = Slot(1)


@pytest.mark.slow
@pytest.mark.parametrize("error", [ValueError, AssertionError])
@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Slot, SLOT),
        (dict[Slot, tuple[Held, ...]], {SLOT: (SLOT, SLOT)}),
        (Annotated[frozenset[Slot], "a note"], frozenset([SLOT])),
        (list[Seat | Box | None], [Box(SLOT), None, Seat(SLOT, 2)]),
        (tuple[Pair, Form, Row], (Pair("a", SLOT), {"slot": SLOT}, Row(SLOT))),
        (Page[Slot], Page([SLOT])),
        (Slots, Slots([SLOT], Slots([SLOT]))),
    ],
)
def test_only_the_caller_lets_a_post_init_refuse_a_record(kind, value, error):
    class Diary:
        kept: list[kind] = []

        @command
        def keep(self, value: kind) -> None:
            self.kept.append(value)

        @command
        def last(self) -> kind:
            return self.kept[-1]

    @version(2, previous=Diary)
    class Diary2(Diary):
        def upgrade(self, old: Diary) -> None: ...

    call, packed = Replica(Diary), Values(kind).pack(value)
    call(Diary.keep, value)
    before = call.machine.results(), call.machine.digest()
    REFUSALS.append(error)
    call.replay(Diary)
    assert (call.machine.results(), call.machine.digest()) == before
    call.restart(Diary2)
    call.settle()
    assert call.machine.query("version") == 2
    assert call(Diary.last) == Values(kind).unpack(packed, "key") == value
    with pytest.raises((InvalidArgument, error), match="has passed"):
        Diary.keep.encode(value)


@dataclass
class Order:
    prices: list[int]
    total: int = 0

    def __post_init__(self):
        self.total = sum(self.prices)


def test_an_edited_record_is_stored_as_it_is_and_derived_again_in_a_call():
    class Shop:
        @command
        def total(self, order: Order) -> int:
            return order.total

    order, values = Order([1]), Values(Order)
    order.prices.append(2)
    assert values.unpack(values.pack(order), "key").total == 1
    assert Replica(Shop)(Shop.total, order) == 3


def test_a_refused_record_hides_no_wrong_type():
    REFUSALS.append(ValueError)
    with pytest.raises(UndecodableValue):
        Values(list[Slot]).unpack(msgspec.msgpack.encode([{"day": 1}, {"day": "x"}]), "key")


def test_a_datetime_in_a_value_keeps_its_offset_in_a_form_that_all_releases_read():
    moment = datetime(2030, 10, 27, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Oslo"))
    kind = tuple[Page[datetime], bytes]
    packed = Values(kind).pack((Page([moment]), b"a"))
    for page, data in Values(kind).unpack(packed, "key"), msgspec.msgpack.decode(packed, type=kind):
        assert (page.items[0].isoformat(), data) == (moment.isoformat(), b"a")
    assert Values(Any).unpack(Values(Any).pack(moment), "key") == moment.astimezone(UTC)
