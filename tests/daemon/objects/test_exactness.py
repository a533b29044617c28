"""A replicated instance has the values, types and order that a plain one has."""

import contextlib
import copy
import dataclasses
import enum
import functools
import random
from collections import Counter, OrderedDict, defaultdict
from dataclasses import dataclass, field
from datetime import datetime, time, timedelta, timezone
from decimal import Decimal
from heapq import heappush
from http import HTTPMethod, HTTPStatus
from typing import Any, NamedTuple
from zoneinfo import ZoneInfo

import msgspec
import pytest
import pytz

from rafterd.objects import InvalidArgument, ObjectMachine, command, fields, query, undo, version
from tests.daemon.objects.kit import Replica, planning_as
from tests.support.scale import scaled

ZONES = [timezone(timedelta(hours=9)), timezone(timedelta(0), "Z"), ZoneInfo("Europe/Oslo"), None]


class Color(enum.Enum):
    RED = 1
    BLUE = 2


class Pair(NamedTuple):
    weight: float
    items: list[int]


@dataclass
class Job:
    due: datetime
    cost: float = 0
    counts: dict[str, int] = field(default_factory=lambda: defaultdict(int))
    tags: set[str] = field(default_factory=set)


@dataclass(frozen=True, slots=True)
class Frozen:
    share: float
    items: list[int]


class Packed(msgspec.Struct):
    color: Color
    items: list[float]


def moment(n):
    return datetime(
        2030, 10, 26 + n % 2, 2, 30, tzinfo=ZONES[n % 4], fold=n % 3 == 0 and n % 4 == 2
    )


def update_job(jobs, n):
    job = jobs.setdefault(str(n % 5), Job(moment(n)))
    job.counts[str(n % 3)] += 1
    job.tags.add(str(n))
    job.cost += n / 2 if n % 7 == 0 else n


def move_to_end(numbers, n):
    numbers[n % 30] = numbers.pop(n % 30, 0) + 1


def grow_last(make):
    return lambda rows, n: rows[-1].items.append(n) if rows and n % 2 else rows.append(make(n))


# The annotation, the initial value, and a change that mutates a value or returns a new one.
KINDS = [
    (int, 0, lambda value, n: value + n),
    (float, 0.0, lambda _, n: n if n % 2 else n / 4),
    (Decimal, Decimal("1.10"), lambda value, n: value + n if n % 3 else n),
    (datetime | None, None, lambda _, n: moment(n)),
    (time, time(1), lambda _, n: time(n % 24, tzinfo=ZONES[n % 2])),
    (bytearray, bytearray(), lambda value, n: value.append(n)),
    (list[tuple[float, str]], [], lambda heap, n: heappush(heap, (n, "x"))),
    (dict[int, int], {}, move_to_end),
    (dict[str, Job], {}, update_job),
    (dict[str, int], Counter(), lambda value, n: value.update([str(n % 40)])),
    (dict[int, list[int]], defaultdict(list), lambda value, n: value[n % 40].append(n)),
    (dict[datetime, float], {}, lambda value, n: value.update({moment(n - n % 4): n})),
    (set[float], set(), lambda value, n: value.add(n if n % 2 else n + 0.5)),
    (set[tuple[float, datetime]], set(), lambda value, n: value.add((n, moment(n % 2)))),
    (dict[str, Any], {}, lambda value, n: value.setdefault("a", {}).update({n: [n, None, "b"]})),
    (list[Pair], [], grow_last(lambda n: Pair(n, []))),
    (list[Frozen], [], grow_last(lambda n: Frozen(n, []))),
    (list[Packed], [], grow_last(lambda n: Packed(Color.RED, []))),
]


def exact(value):
    """Describe all that a program could tell apart, except the order of a set."""
    if isinstance(value, dict):
        parts = [getattr(value, "default_factory", None), *map(exact, value.items())]
    elif isinstance(value, set):
        parts = sorted(map(repr, value))
    elif isinstance(value, list | tuple):
        parts = [*map(exact, value)]
    elif dataclasses.is_dataclass(value):
        parts = [exact(getattr(value, each.name)) for each in dataclasses.fields(value)]
    else:
        parts = repr(value)
    return type(value), parts


def random_command(draw, changes, name):
    steps = draw.choices([*changes.items()], k=draw.randint(1, 4))

    def run(self, n: int, fails_after: int) -> None:
        for count, (attribute, change) in enumerate(steps):
            if count == fails_after:
                setattr(self, attribute, "what no annotation allows")
                raise (KeyError, ValueError)[n % 2](count)
            if (value := change(getattr(self, attribute), n + count)) is not None:
                setattr(self, attribute, value)

    run.__name__ = name
    return command(raises=draw.choice([(), KeyError]))(run)


def random_class(draw):
    kinds = {f"field{n}": each for n, each in enumerate(draw.sample(KINDS, draw.randint(2, 6)))}
    changes = {name: each[2] for name, each in kinds.items()}
    commands = {name: random_command(draw, changes, name) for name in ("one", "two", "three")}
    annotations = {name: each[0] for name, each in kinds.items()}
    body = {name: each[1] for name, each in kinds.items()} | {"__annotations__": annotations}
    return type("Random", (), body | commands), [*commands.values()]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(scaled(25, 500)))
def test_a_random_class_equals_a_plain_instance_through_failures_and_restarts(seed, monkeypatch):
    draw = random.Random(seed)
    monkeypatch.setattr(undo, "JOURNAL_BYTES_MIN", draw.choice([0, 2000, 1 << 20]))
    monkeypatch.setattr(fields, "PART_ITEMS_MAX", 3)
    cls, commands = random_class(draw)
    call, plain = Replica(cls), cls()
    capture, call.log = call.machine.snapshot(), []
    for _ in range(80):
        method, arguments = draw.choice(commands), (draw.randrange(200), draw.randrange(8))
        before, expected = copy.deepcopy(plain), contextlib.nullcontext()
        try:
            method.function(plain, *arguments)
        except (KeyError, ValueError) as error:
            plain, expected = before, pytest.raises(type(error))
        with expected:
            call(method, *arguments)
        if draw.random() < 0.1:
            capture, call.log = call.machine.snapshot(), []  # it is written after later commands
        elif draw.random() < 0.1:
            digest, call.machine = call.machine.digest(), ObjectMachine(cls)
            call.machine.restore(capture.chunks())
            call.machine.apply([request for _, request in call.log])
            assert call.machine.digest() == digest
            capture, call.log = call.machine.snapshot(), []
        for name in cls.__annotations__:
            assert exact(getattr(call.machine.state, name)) == exact(getattr(plain, name))


@dataclass
class Noted:
    name: str
    runs: int = field(default=0, init=False)

    def __post_init__(self):
        self.notes = []

    @functools.cached_property
    def title(self):
        return self.name.upper()


class Calendar:
    due: dict[str, datetime] = {}  # noqa: RUF012
    noted: Noted = Noted("a")

    @command
    def plan(self, jobs: list[Job]) -> str:
        self.due["first"] = jobs[0].due
        return repr(jobs[0].due)

    @query
    def get(self) -> dict[str, datetime]:
        return self.due

    @query
    def echo(self, value: dict[str, set[int]]) -> dict[str, set[int]]:
        return value


@pytest.mark.parametrize("n", [0, 1, 2, 3, 6])
def test_arguments_and_results_keep_their_time_zones(n):
    call = Replica(Calendar)
    assert call(Calendar.plan, [Job(moment(n))]) == repr(moment(n))
    assert repr(call(Calendar.get)) == repr({"first": moment(n)})


def test_a_log_of_release_4_refuses_a_zone_until_its_rules_are_replaced():
    call = Replica(Calendar, release=4)
    with pytest.raises(InvalidArgument):
        call(Calendar.plan, [Job(moment(0))])
    call.apply(call.machine.due_before_writes())
    assert call(Calendar.plan, [Job(moment(0))]) == repr(moment(0))


def test_a_result_with_sets_keeps_the_order_of_its_dicts():
    assert [*Replica(Calendar)(Calendar.echo, {"b": {1}, "a": {3, 2}}).items()] == [
        ("b", {1}),
        ("a", {2, 3}),
    ]


def test_a_snapshot_fails_for_data_that_is_not_in_a_field():
    call = Replica(Calendar)
    call.machine.state.noted = Noted("b")
    assert call.machine.state.noted.title == "B"
    call.restart()
    call.machine.state.noted.notes.append("new")
    with pytest.raises(TypeError, match=r"Calendar.noted .* in `notes` of a Noted"):
        call.restart()


@dataclass
class Board:
    batch: list[Job] = field(default_factory=list)
    batches: list[list[Job]] = field(default_factory=list)
    by_name: dict[str, Job] = field(default_factory=dict)
    last: Job | None = None
    pairs: list[Pair] = field(default_factory=list)
    same: list[Job] = field(default_factory=list)

    @command
    def step(self, n: int) -> None:
        if n % 50 == 0:
            self.same = self.batch = []
            self.batches.append(self.batch)
            self.pairs += [Pair(n, [])] * 2
        self.last = self.by_name.setdefault(str(n % 7), Job(moment(n)))
        self.batch.append(self.last)
        self.last.counts[str(n % 3)] += 1
        self.pairs[0].items.append(n)
        if n % 11 == 10:
            raise KeyError(n)


def test_an_object_in_several_places_stays_one_through_failures_and_snapshots():
    call, plain = Replica(Board), Board()
    for n in range(80):
        with contextlib.suppress(KeyError):
            call(Board.step, n)
            plain.step(n)
        if n % 9 == 0:
            call.restart()
    assert exact(call.machine.state) == exact(plain)


@dataclass
class LaterJob(Job): ...


@pytest.mark.parametrize(
    "body",
    [
        {},
        {"upgrade": lambda self, old: None},
        {"__annotations__": {"by_name": dict[str, LaterJob], "last": LaterJob | None}},
    ],
)
def test_an_object_in_several_places_stays_one_in_the_next_version(body):
    call = Replica(Board)
    call(Board.step, 0)
    call.restart(version(2, previous=Board)(type("Next", (Board,), body)))
    call.settle()
    state = call.machine.state
    assert call.machine.query("version") == 2
    assert state.last is state.by_name["0"]
    assert state.same is state.batch is state.batches[0]
    assert type(state.last) is (LaterJob if "__annotations__" in body else Job)


def test_a_version_of_release_5_still_separates_objects():
    call = Replica(Board, release=5)
    call(Board.step, 0)
    call.restart(version(2, previous=Board)(type("Next", (Board,), {})))
    with planning_as(5):
        call.settle()
    assert call.machine.state.last is not call.machine.state.by_name["0"]


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (str, HTTPMethod.GET),
        (HTTPMethod, "GET"),
        (int, HTTPStatus.OK),
        (bytes, bytearray(b"a")),
        (set[str], frozenset({HTTPMethod.GET})),
        (tuple[float, list[int]], Pair(1, [2])),
        (dict[str, datetime], OrderedDict(a=moment(2))),
        (dict[str, int], defaultdict(lambda: 1, a=2)),
        (datetime, pytz.timezone("Europe/Oslo").localize(datetime(2030, 7, 1))),
    ],
)
def test_an_equal_value_of_another_type_is_stored_with_a_warning(annotation, value):
    call = Replica(type("Store", (Documents,), {"__annotations__": {"kept": list[annotation]}}))
    call.machine.state.kept.append(value)
    changes, digest = [], call.machine.digest()
    call.machine.observer.converted = changes.append
    call.restart()
    assert (call.machine.state.kept, call.machine.digest()) == ([value], digest)
    assert changes[0].startswith("in Store.kept, a ")


@dataclass
class Seat:
    price: int


@dataclass
class Hall:
    seats: dict[int, Seat] = field(default_factory=dict)
    rows: list[Seat] = field(default_factory=list)

    @command
    def scale(self, divisor: int) -> None:
        for each in self.seats.values():
            each.price += 1
        self.rows[0].price //= divisor


def test_an_undo_restores_many_flat_records_and_keeps_those_shared_that_were():
    call = Replica(Hall)
    state = call.machine.state
    state.seats = {n: Seat(n) for n in range(2000)}
    state.rows = [state.seats[0]] * 300 + [*state.seats.values()][:1000]
    for _ in range(2):
        with pytest.raises(ZeroDivisionError):
            call(Hall.scale, 0)
    assert [*state.seats.items()] == [(n, Seat(n)) for n in range(2000)]
    assert all(each is state.seats[each.price] for each in state.rows)


class Documents:
    kept: list[Any] = []  # noqa: RUF012

    @command
    def keep(self, document: Any) -> None:
        self.kept.append(document)


def test_a_deeply_nested_document_of_a_caller_does_not_end_the_snapshots():
    call, document = Replica(Documents), [1.5, None]
    for _ in range(400):
        document = {"inner": document}
    call(Documents.keep, document)
    call.restart()
    assert call.machine.state.kept == [document]
