"""The queue of a route, compared with a list of commands that each carry their own state."""

import random
from dataclasses import dataclass
from itertools import count

import pytest

from rafter_core.long_bytes import STRING_CHUNK_BYTES, chunks_of
from rafter_core.sessions.batch import pack_commands
from rafter_core.sessions.completion import Completion
from rafterd.multiraft.routing.command_queue import CommandQueue
from rafterd.multiraft.routing.request_timeout import RequestTimeout
from rafterd.multiraft.routing.submission import ATOMIC, PLAIN, UNIT, Submission, count_of
from tests.daemon.fakes import FakeConnection

TIMEOUT_SECONDS = 5.0
SLOT = FakeConnection().slot()


def new_queue():
    return CommandQueue(RequestTimeout(TIMEOUT_SECONDS, lambda: 0.0))


@dataclass
class Waiting:
    position: int
    pending: Completion
    is_write: bool
    kind: int
    transaction: int | None
    deadline_seconds: float
    is_recalled: bool = False


def commands_in(items):
    for each in items:
        for position, command in enumerate(each.commands, each.first):
            assert command == [b"%d" % position]
            transaction = None if each.kind == PLAIN else each.first
            yield Waiting(
                position, each.pending, each.is_write, each.kind, transaction,
                each.deadline_seconds, each.is_recalled,
            )  # fmt: skip


class Comparison:
    """Does the same to a queue and to its model."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.now_seconds = 0.0
        self.timeout = RequestTimeout(TIMEOUT_SECONDS, lambda: self.now_seconds)
        self.queue = CommandQueue(self.timeout)
        self.model = []
        self.connections = [FakeConnection() for _ in range(3)]
        self.positions = count()

    def add(self):
        pending = self.random.choice(self.connections).slot()
        for _ in range(self.random.randint(1, 4)):
            kind = self.random.choice((PLAIN, PLAIN, PLAIN, ATOMIC, UNIT))
            is_write = self.random.random() < 0.7
            positions = [next(self.positions) for _ in range(1 if kind == PLAIN else 3)]
            commands, first = [[b"%d" % each] for each in positions], positions[0]
            if kind == PLAIN:
                self.queue.add(commands[0], is_write, pending, first)
            else:
                self.queue.append(Submission(commands, is_write, pending, first, kind))
            state = pending, is_write, kind, None if kind == PLAIN else first, self.timeout.start()
            self.model += [Waiting(each, *state) for each in positions]

    def tick(self):
        self.now_seconds += 1
        self.queue.note_tick()

    def postpone(self):
        source = self.random.choice(self.connections)
        staying = [each for each in self.model if each.pending.source is not source]
        moved = [each for each in self.model if each.pending.source is source]
        assert self.queue.postpone(lambda each: each.pending.source is source) == len(staying)
        for each in moved:
            each.deadline_seconds = self.timeout.start()
        self.model = staying + moved

    def remove(self):
        removed = self.queue.remove(lambda each: each.deadline_seconds <= self.now_seconds)
        due = [each for each in self.model if each.deadline_seconds <= self.now_seconds]
        assert [*commands_in(removed)] == due
        self.model = [each for each in self.model if each not in due]

    def take(self):
        if not self.model:
            return []
        wanted, first = self.random.randint(1, len(self.model) + 1), self.model[0]
        end = 1
        for at, each in enumerate([*self.model[1:], None], 1):
            last = self.model[at - 1]
            if each is not None and each.transaction == last.transaction is not None:
                continue
            if at <= wanted or last.transaction == first.transaction is not None:
                end = at
            if not each or each.is_recalled != first.is_recalled or UNIT in (each.kind, first.kind):
                break
        taken = self.queue.take(wanted)
        assert [*commands_in(taken)] == self.model[:end]
        del self.model[:end]
        return taken

    def recall(self):
        items = self.take()
        for each in items:
            each.is_recalled = True
        self.queue.put_first(items)
        self.model[:0] = commands_in(items)


@pytest.mark.parametrize("seed", range(10))
def test_commands_keep_their_places_transactions_and_deadlines_however_they_are_moved(seed):
    both = Comparison(seed)
    steps = [both.add, both.add, both.tick, both.postpone, both.remove, both.take, both.recall]
    for _ in range(300):
        both.random.choice(steps)()
        assert [*commands_in(both.queue.items)] == both.model
        assert both.queue.count == len(both.model)
        assert both.queue.has_units == any(each.kind == UNIT for each in both.model)


def test_later_commands_do_not_join_those_already_taken():
    queue = new_queue()
    queue.add([b"a"], False, SLOT, 0)
    taken = queue.take(1)
    queue.add([b"b"], False, SLOT, 1)
    assert (count_of(taken), queue.count) == (1, 1)


def test_a_unit_that_was_packed_in_part_is_packed_whole_after_another_has_come_before_it():
    queue = new_queue()
    units = [[[letter * STRING_CHUNK_BYTES]] * 3 for letter in (b"a", b"b")]
    queue.append(Submission(units[1], True, SLOT, 0, UNIT))
    assert not queue.items[0].pack_ahead()
    queue.put_first([Submission(units[0], True, SLOT, 0, UNIT)])
    for unit in units:
        while not queue.items[0].pack_ahead():
            pass
        (taken,) = queue.take(1)
        assert b"".join(chunks_of(taken.blob())) == pack_commands(unit)


def test_failing_some_transactions_answers_all_their_commands_and_no_others():
    queue, slot = new_queue(), FakeConnection().slot(8)
    for first in (0, 2, 4, 6):
        queue.append(Submission([[b"a"], [b"b"]], True, slot, first, ATOMIC))
    queue.fail(lambda each: each.first % 4 == 0, "-BUSY")
    assert slot.replies == ["-BUSY", "-BUSY", None, None] * 2
    assert [each.first for each in queue.take(4)] == [2, 6]
