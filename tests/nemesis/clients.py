"""Clients that record their replies. Each has one connection at a time, to any node."""

from __future__ import annotations

import asyncio
import contextlib
import random
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Protocol

import hiredis

from tests.linear.history import History, Operation, Outcome
from tests.nemesis.replies import StrangeReplyError
from tests.nemesis.workload import (
    CROSS_GROUP,
    Object,
    Step,
    Team,
    Words,
    judge_reply,
)

CONNECT_SECONDS = 1.0
ANSWER_SECONDS = 3.0
"""Longer than the server itself waits before it says that it does not know."""
RETRY_SECONDS = 0.05
REFUSALS_MAX = 3
"""A client switches nodes after this many consecutive errors."""
TURNS_OF_CONNECTION = (20, 200)
"""A client also switches after this many turns, or all would end up at healthy nodes."""
PIPELINE_PART = 0.2
PIPELINE_MAX = 3
_READ_BYTES = 1 << 16

Address = tuple[str, int]


class LostError(OSError):
    """The connection is no use any more: whatever has no answer yet never gets one."""


def encode(words: Words) -> bytes:
    """Encode one command."""
    parts = [b"*%d\r\n" % len(words)]
    parts += [b"$%d\r\n%s\r\n" % (len(word), word) for word in words]
    return b"".join(parts)


class Exchange(Protocol):
    """What a client needs of a connection: commands in, replies out, in their order."""

    def send(self, commands: Sequence[Words]) -> None:
        """Send commands."""

    async def receive(self) -> Any:
        """Return the next reply, errors included. Raises LostError."""

    def close(self) -> None:
        """Close it."""


Connect = Callable[[Address], Awaitable[Exchange]]


class Connection:
    """A connection of RESP commands. Replies that are errors are returned, not raised."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._replies = hiredis.Reader()

    @classmethod
    async def open(cls, address: Address) -> Connection:
        """Connect. Raises LostError if nobody is there."""
        try:
            async with asyncio.timeout(CONNECT_SECONDS):
                return cls(*await asyncio.open_connection(*address))
        except OSError as error:  # TimeoutError is one
            raise LostError(str(error)) from None

    def send(self, commands: Sequence[Words]) -> None:
        """Send commands in one piece."""
        self.send_bytes(b"".join(map(encode, commands)))

    def send_bytes(self, data: bytes) -> None:
        """Send any part of encoded commands."""
        self._writer.write(data)

    async def receive(self, seconds: float = ANSWER_SECONDS) -> Any:
        """Return the next reply. Raises LostError if it does not come in time, or at all."""
        try:
            async with asyncio.timeout(seconds):
                while (reply := self._replies.gets()) is False:
                    data = await self._reader.read(_READ_BYTES)
                    if not data:
                        raise LostError("closed by the server")
                    self._replies.feed(data)
        except TimeoutError:
            raise LostError("no answer in time") from None
        except hiredis.HiredisError as error:
            raise LostError(f"not RESP: {error}") from None
        except OSError as error:
            raise LostError(str(error)) from None
        return reply

    def close(self) -> None:
        """Close it, without waiting."""
        self._writer.close()


class Recorder:
    """What all clients of a round have seen."""

    def __init__(self, now: Callable[[], int] = time.monotonic_ns) -> None:
        self.history = History()
        self.errors: Counter[str] = Counter()
        """How often each error was the answer, or the end of a connection."""
        self.strange: list[str] = []
        """Replies that no command of their kind can have: each is a violation."""
        self.connections = 0
        self.now = now

    def add(
        self, client: int, connection: int, target: Object, step: Step, invoked: int, reply: Any
    ) -> Outcome:
        """Write an operation down by its reply, which is a LostError if there is none."""
        completed: int | None = self.now()
        try:
            outcome, result = judge_reply(step, reply)
        except StrangeReplyError as error:
            self.strange.append(f"{target.name}: {step.words!r}: {error}")
            outcome, result = Outcome.UNKNOWN, None
        if isinstance(reply, Exception):
            self.errors[str(reply)] += 1
        if outcome is Outcome.UNKNOWN:
            completed = None
            target.unknown_writes += step.is_write
        self.history.append(
            Operation(
                client, target.name, step.kind, step.arguments, result,
                invoked, completed, outcome, connection,
            )
        )  # fmt: skip
        return outcome


class Client:
    """One client of a team: an operation, or a few of them, then a pause, and so on."""

    def __init__(
        self,
        number: int,
        team: Team,
        addresses: Sequence[Address],
        recorder: Recorder,
        generator: random.Random,
        think_seconds: float,
        connect: Connect = Connection.open,
    ) -> None:
        """`addresses` may change while it works; `connect` raises LostError if nobody is there."""
        self.number = number
        self.pipeline_min = 1
        self._team = team
        self._addresses = addresses
        self._connect = connect
        self._at = number
        self._recorder = recorder
        self._generator = generator
        self._think_seconds = think_seconds

    async def run(self, is_over: asyncio.Event) -> None:
        """Work until it is over; connections that are lost are replaced by some to other nodes."""
        while not is_over.is_set():
            self._at += 1
            try:
                connection = await self._connect(self._addresses[self._at % len(self._addresses)])
            except LostError:
                await _pause(is_over, RETRY_SECONDS)
                continue
            self._recorder.connections += 1
            number = self._recorder.connections
            try:
                await choose_database(connection, self._team.database)
                await self._work(connection, number, is_over)
            except LostError:
                await _pause(is_over, RETRY_SECONDS)
            finally:
                connection.close()

    async def _work(self, connection: Exchange, number: int, is_over: asyncio.Event) -> None:
        """Use a connection until it is lost, only refuses, or was used for long enough."""
        refusals = 0
        for _ in range(self._generator.randint(*TURNS_OF_CONNECTION)):
            if is_over.is_set() or refusals == REFUSALS_MAX:
                return
            count = 1
            if self._generator.random() < PIPELINE_PART:
                count = self._generator.randint(2, PIPELINE_MAX)
            count = max(count, self.pipeline_min)
            outcomes = await self._exchange(connection, number, count)
            if None in outcomes:
                return
            refusals = 0 if Outcome.OK in outcomes else refusals + 1
            pause = RETRY_SECONDS if refusals else self._think_seconds
            await _pause(is_over, self._generator.uniform(0.5, 1.5) * pause * count)

    async def _exchange(
        self, connection: Exchange, number: int, count: int
    ) -> list[Outcome | None]:
        """Run operations in one pipeline; None stands for those without an answer."""
        steps = [self._team.next_step()]
        while len(steps) < count and steps[-1][1].go_on is None:
            steps.append(self._team.next_step())
        invoked = self._recorder.now()
        connection.send([words for _, step in steps for words in step.commands])
        outcomes: list[Outcome | None] = []
        lost: LostError | None = None
        for place, (target, step) in enumerate(steps):
            if lost is None:
                try:
                    reply = await receive_for(connection, step)
                except LostError as error:
                    reply = lost = error
            # By some nanoseconds one after the other: in a group the order of a connection counts.
            moment = invoked if target.sort in CROSS_GROUP else invoked + place
            outcome = self._recorder.add(self.number, number, target, step, moment, lost or reply)
            outcomes.append(None if lost else outcome)
        return outcomes


async def receive_for(connection: Exchange, step: Step) -> Any:
    """Return the reply that counts for an operation whose commands were sent. Raises LostError."""
    reply = await _reply_to_all(connection, len(step.commands))
    if step.go_on is None:
        return reply
    try:
        commands = step.go_on(reply)
    except StrangeReplyError:  # an error, or something for the recorder
        connection.send([(b"UNWATCH",)])
        await connection.receive()
        return reply
    connection.send(commands)
    return await _reply_to_all(connection, len(commands))


async def _reply_to_all(connection: Exchange, count: int) -> Any:
    """Return the last reply, or the first error: an EXEC is worth nothing without its WATCH."""
    received = [await connection.receive() for _ in range(count)]
    return next((each for each in received if isinstance(each, Exception)), received[-1])


async def choose_database(connection: Exchange, database: int) -> None:
    """Let a connection work in a database. Raises LostError if the server does not."""
    if database:
        connection.send([(b"SELECT", b"%d" % database)])
        reply = await connection.receive()
        if reply != b"OK":
            raise LostError(str(reply))


async def _pause(is_over: asyncio.Event, seconds: float) -> None:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await is_over.wait()


class Ballast:
    """A client whose values are long and in no history: it fills logs, snapshots and disks."""

    KEYS = 40
    VALUE_BYTES = 8192

    def __init__(self, addresses: Sequence[Address], values_per_second: float) -> None:
        self.acknowledged = 0
        self._addresses = addresses
        self._pause_seconds = 1.0 / values_per_second

    async def run(self, is_over: asyncio.Event) -> None:
        """Write until it is over."""
        number = 0
        while not is_over.is_set():
            number += 1
            try:
                connection = await Connection.open(self._addresses[number % len(self._addresses)])
            except LostError:
                await _pause(is_over, RETRY_SECONDS)
                continue
            with contextlib.closing(connection), contextlib.suppress(LostError):
                while not is_over.is_set():
                    number += 1
                    value = (b"%d " % number).ljust(self.VALUE_BYTES, b"=")
                    connection.send([(b"SET", b"ballast-%d" % (number % self.KEYS), value)])
                    reply = await connection.receive()
                    self.acknowledged += reply == b"OK"
                    await _pause(is_over, self._pause_seconds)
