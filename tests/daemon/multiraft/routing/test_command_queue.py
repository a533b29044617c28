"""The queue of a route, compared with a list of commands that each carry their own state."""

from __future__ import annotations

import random
from dataclasses import dataclass
from itertools import count, groupby

import pytest

from rafter_core.errors import InvariantError
from rafter_core.long_bytes import STRING_CHUNK_BYTES, chunks_of
from rafter_core.sessions.batch import pack_commands
from rafter_core.sessions.completion import Completion
from rafterd.multiraft.routing.command_queue import CommandQueue
from rafterd.multiraft.routing.request_timeout import RequestTimeout
from tests.daemon.fakes import FakeConnection

TIMEOUT_SECONDS = 5.0
SLOT = FakeConnection().slot()


def new_queue() -> CommandQueue:
    return CommandQueue(RequestTimeout(TIMEOUT_SECONDS, lambda: 0.0))


@dataclass
class Waiting:
    number: int
    slot: Completion
    is_write: bool
    unit: int | None
    deadline_seconds: float


class Comparison:
    """Does the same to a queue and to its model."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.now_seconds = 0.0
        self.timeout = RequestTimeout(TIMEOUT_SECONDS, lambda: self.now_seconds)
        self.queue = CommandQueue(self.timeout)
        self.model: list[Waiting] = []
        self.slots = [FakeConnection().slot() for _ in range(3)]
        self.numbers = count()

    def add_to(self, queue: CommandQueue) -> list[Waiting]:
        slot, is_write = self.random.choice(self.slots), self.random.random() < 0.5
        numbers = [next(self.numbers) for _ in range(self.random.choice((1, 1, 3)))]
        unit = numbers[0] if len(numbers) > 1 else None
        if unit is None:
            queue.add([b"%d" % numbers[0]], is_write, slot, numbers[0])
        else:
            queue.add_unit([[b"%d" % each] for each in numbers], is_write, slot, unit)
        return [Waiting(each, slot, is_write, unit, self.timeout.start()) for each in numbers]

    def add(self) -> None:
        self.model += self.add_to(self.queue)

    def tick(self) -> None:
        self.now_seconds += 1
        self.queue.mark_arrivals()

    def put_first(self) -> None:
        other = CommandQueue(self.timeout)
        added = self.add_to(other)
        for each in added if self.model else ():
            each.deadline_seconds = self.model[0].deadline_seconds
        self.queue.put_first(other)
        self.model[:0] = added
        assert not other.commands

    def postpone(self) -> None:
        slot = self.random.choice(self.slots)
        staying = [each for each in self.model if each.slot is not slot]
        moved = [each for each in self.model if each.slot is slot]
        stays = [each.slot is not slot for each in self.model]
        assert self.queue.postpone_others(stays) == len(staying)
        for each in moved:
            each.deadline_seconds = self.timeout.start()
        self.model = staying + moved

    def put_behind(self) -> None:
        slot = self.random.choice(self.slots)
        first = self.model[: self.random.randint(0, self.queue.count_before_unit())]
        indexes = [at for at, each in enumerate(first) if each.slot is slot]
        ahead = [each for each in first if each.slot is not slot]
        assert self.queue.put_behind(indexes, len(first)) == len(ahead)
        for each in ahead:
            each.deadline_seconds = first[0].deadline_seconds
        self.model[: len(first)] = ahead + [first[at] for at in indexes]

    def take(self) -> None:
        if not self.model:
            return
        wanted = self.random.randint(1, len(self.model))
        unit, run = next((key, [*run]) for key, run in groupby(self.model, lambda each: each.unit))
        taken = run[:wanted] if unit is None else run
        assert self.queue.until_unit(wanted) == (len(taken), unit is not None)
        writes = [at for at, each in enumerate(taken) if each.is_write]
        expected = None if len(writes) == len(taken) else writes
        assert self.queue.write_positions(len(taken)) == expected
        assert self.queue.deadline_seconds == taken[0].deadline_seconds
        assert self.queue.take(len(taken)) == (
            [[b"%d" % each.number] for each in taken],
            [each.slot for each in taken],
            [each.number for each in taken],
        )
        del self.model[: len(taken)]


@pytest.mark.parametrize("seed", range(10))
def test_commands_keep_their_slots_units_and_deadlines_however_they_are_moved(seed: int) -> None:
    both = Comparison(seed)
    steps = [both.add, both.add, both.tick, both.put_first, both.postpone, both.take, both.take]
    steps.append(both.put_behind)
    for _ in range(300):
        both.random.choice(steps)()
        by_seconds = both.now_seconds + both.random.randint(-5, 5)
        due_count = sum(each.deadline_seconds <= by_seconds for each in both.model)
        assert both.queue.count_due(by_seconds) == due_count
    while both.model:
        both.take()
    assert not both.queue.commands
    assert not both.queue.has_units


def test_later_commands_do_not_join_those_already_taken() -> None:
    queue = new_queue()
    queue.add([b"a"], False, SLOT, 0)
    taken, *_ = queue.take(1)
    queue.add([b"b"], False, SLOT, 1)
    assert taken == [[b"a"]]


def test_an_attempt_to_divide_a_unit_raises_and_changes_nothing() -> None:
    queue = new_queue()
    queue.add_unit([[b"a"], [b"b"]], True, SLOT, 0)
    with pytest.raises(InvariantError, match="taken in part"):
        queue.take(1)
    with pytest.raises(InvariantError, match="postponed in part"):
        queue.postpone_others([False, True])
    with pytest.raises(InvariantError, match="no other unit"):
        queue.unite()
    assert queue.until_unit(1) == (2, True)
    assert queue.take(2) == ([[b"a"], [b"b"]], [SLOT, SLOT], [0, 1])


def test_a_unit_is_packed_anew_after_another_has_come_before_it() -> None:
    queue, other = new_queue(), new_queue()
    units = [[[letter * STRING_CHUNK_BYTES]] * 3 for letter in (b"a", b"b")]
    queue.add_unit(units[1], True, SLOT, 0)
    assert not queue.pack_ahead()
    other.add_unit(units[0], True, SLOT, 0)
    queue.put_first(other)
    for unit in units:
        while not queue.pack_ahead():
            pass
        assert b"".join(chunks_of(queue.blob(3))) == pack_commands(unit)
        queue.take(3)


def test_the_parts_of_divided_queues_have_their_units_and_the_earliest_deadline() -> None:
    first, second, other_slot = new_queue(), new_queue(), FakeConnection().slot()
    first.add([b"a"], False, SLOT, 0)
    first.set_deadline(7.0)
    second.add([b"b"], False, other_slot, 0)
    second.add_unit([[b"c"], [b"d"]], True, SLOT, 1)
    second.set_deadline(9.0)
    parts: dict[int, CommandQueue] = {}
    for queue in (first, second):
        queue.divide({SLOT.source: 2}, parts)
        assert not queue.commands
    assert (parts[0].commands, parts[0].deadline_seconds) == ([[b"b"]], 9.0)
    assert (parts[2].commands, parts[2].deadline_seconds) == ([[b"a"], [b"c"], [b"d"]], 7.0)
    assert parts[2].until_unit(3) == (1, False)


def test_failing_some_commands_leaves_the_units_and_deadlines_of_the_others():
    now = [0.0]
    queue, slot = CommandQueue(RequestTimeout(4.0, lambda: now[0])), Completion(None, 8)
    for first in (0, 2, 4, 6):
        queue.add_unit([[b"%d" % first], [b"%d" % (first + 1)]], True, slot, first)
        now[0] += 1.0
        queue.mark_arrivals()
    queue.fail_chosen([True, True, False, False, True, True], "-BUSY")
    assert slot.replies == ["-BUSY", "-BUSY", None, None] * 2
    for deadline_seconds, positions in (5.0, [2, 3]), (7.0, [6, 7]):
        assert (queue.deadline_seconds, queue.until_unit(4)) == (deadline_seconds, (2, True))
        assert queue.take(2)[2] == positions
