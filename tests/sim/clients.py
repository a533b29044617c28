"""Clients of the simulated cluster: they speak RESP over the simulated network, and keep a history.

Each has one connection at a time, to a gateway or to any shard of a node, and several commands
under way on it.
"""

from __future__ import annotations

import asyncio
import functools
from collections import deque
from typing import Any

import hiredis

from rafterd.testing.loops import SimLoop
from rafterd.testing.world import NANOSECONDS, World
from tests.linear.history import History, Operation, Outcome
from tests.sim.gateways import GATEWAY, SERVED, Entrances, shard_port
from tests.sim.intents import Intent, selection
from tests.sim.plans import CLIENT_PORT, Plan
from tests.sim.scripts import SCRIPTS_EXECUTED
from tests.sim.workload import Workload

NOT_EXECUTED = (b"nothing was executed", b"needs feature level")
CONNECT_SECONDS = 1.0
PAUSE_SECONDS_MIN = 0.01
DATABASE_CHANCE = 0.5
"""The probability that a connection uses a database other than 0."""
PATIENCE_SECONDS = 12.0
"""More than a request may take by the node's own measure; then the client gives up."""
READER_DEPTH = 16
"""Readers send short, frequent pipelines, so that a read is always in flight."""
READER_PATIENCE_SECONDS = 0.25
"""Readers time out early, so that one stuck group does not stop their other reads."""


class Call:
    """One command that was sent and not answered."""

    __slots__ = ("intent", "invoked")

    def __init__(self, intent: Intent, invoked: int) -> None:
        self.intent = intent
        self.invoked = invoked


class SimClient(asyncio.Protocol):
    """One client. Sends what its workload wants in bursts, from the beginning to the last fault."""

    def __init__(
        self,
        world: World,
        loop: SimLoop,
        plan: Plan,
        number: int,
        workload: Workload,
        entrances: Entrances,
    ) -> None:
        self.history = History()
        self.is_over = False
        self.was_busy = False
        """Whether it has ever got -BUSY."""
        self.succeeded: set[str] = set()
        """The keys of commands that were answered."""
        self.answered: dict[tuple[bytes, ...], Any] = {}
        """The commands that were answered, each with its last reply."""
        self.database = 0
        is_reader = number < plan.clients and workload.is_reader(number)
        self._patience_seconds = READER_PATIENCE_SECONDS if is_reader else PATIENCE_SECONDS
        self.node = 0
        """Which one it has dialled last."""
        self.port = CLIENT_PORT
        self._depth = min(plan.depth, READER_DEPTH) if is_reader else plan.depth
        self._world = world
        self._loop = loop
        self._plan = plan
        self._number = number
        self._connection = number
        self._workload = workload
        self._entrances = entrances
        self._transport: asyncio.Transport | None = None
        self._is_choosing = False
        self._reader = hiredis.Reader()
        self._calls: deque[Call] = deque()
        self.left = plan.operations // plan.clients
        loop.call_soon(self._connect)
        loop.call_soon(self._burst)

    # ---- the connection -----------------------------------------------------------------------

    def _connect(self) -> None:
        self._loop.create_task(self._dial())

    async def _dial(self) -> None:
        node = self.node = self._world.draw.choice(sorted(self._entrances))
        host = self._entrances[node].host
        self.port = shard_port(self._world, self._plan, self._entrances[node])
        if self._plan.moves_connections and self._world.chance(0.75):
            self.port = CLIENT_PORT
        self._connection += 1000
        try:
            async with asyncio.timeout(CONNECT_SECONDS):
                await self._loop.create_connection(lambda: self, host, self.port)
        except (OSError, TimeoutError):
            self._loop.call_later(0.1, self._connect)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport
        self._reader = hiredis.Reader()
        has_databases = self.left > 0 and self._plan.databases > 1
        if has_databases and self._world.chance(DATABASE_CHANCE):
            self.choose(self._world.draw.randrange(1, self._plan.databases))

    def choose(self, database: int) -> None:
        """Ask for another database; `database` changes when the node has said yes."""
        self._is_choosing = True
        self.ask([selection(database)])

    def connection_lost(self, _error: Exception | None) -> None:
        self._transport = None
        self.database = 0
        self._is_choosing = False
        for call in self._calls:
            self._record(call, Outcome.UNKNOWN, None)
        self._calls.clear()
        self._loop.call_later(0.01, self._connect)

    # ---- commands -----------------------------------------------------------------------------

    def _pause(self) -> None:
        """Rest for as long as the time and the operations that are left demand."""
        plan = self._plan
        bursts = self.left / ((1 + self._depth) / 2)
        seconds = max(plan.work_seconds - self._world.now, 0.0) / bursts
        pause_seconds = self._world.draw.uniform(0.0, 2 * seconds) + PAUSE_SECONDS_MIN
        self._loop.call_later(pause_seconds, self._burst)

    def _burst(self) -> None:
        if self.is_over or self.left <= 0:
            return
        rest_seconds = self._plan.rest_seconds(self._world.now)
        if rest_seconds:
            self._loop.call_later(rest_seconds, self._burst)
            return
        self._pause()
        if not self._is_connected or self._is_choosing:
            return
        count = self._world.draw.randint(1, self._depth)
        count = min(count, self._depth - len(self._calls), self.left)
        self.left -= count
        self._send([self._workload.next(self._number, self.database) for _ in range(count)])

    def hurry(self) -> None:
        """Send a burst now, in addition to the planned ones."""
        if not self._is_choosing:
            count = min(self._world.draw.randint(1, self._depth), self._depth - len(self._calls))
            self.ask([self._workload.next(self._number, self.database) for _ in range(count)])

    @property
    def _is_connected(self) -> bool:
        return self._transport is not None and not self._transport.is_closing()

    @property
    def is_idle(self) -> bool:
        """Whether it waits for no answer."""
        return not self._calls

    @property
    def is_ready(self) -> bool:
        """Whether it has a connection, and waits for no answer."""
        return self._is_connected and not self._calls

    def ask(self, intents: list[Intent]) -> None:
        """Send commands beside those of the workload, if there is a connection."""
        if self._is_connected:
            self._loop.enter(functools.partial(self._send, intents))

    def move_on(self) -> None:
        """Leave this connection for another one, maybe to another node."""
        if self._transport is not None:
            self._transport.abort()

    def _send(self, intents: list[Intent]) -> None:
        """Send some commands at once; the outcome of each goes to the history."""
        if not intents:
            return
        assert self._transport is not None
        self._calls.extend(Call(intent, self._now()) for intent in intents)
        self._transport.write(b"".join(_packed(intent.command) for intent in intents))
        # Replies come in order: with the last one, all are there.
        self._loop.call_later(self._patience_seconds, self._lose_patience, self._calls[-1])

    def _lose_patience(self, call: Call) -> None:
        if call in self._calls and self._transport is not None:
            self._world.note(f"client {self._number} waits no longer")
            is_patient = self._patience_seconds == PATIENCE_SECONDS
            if self._plan.expects_no_errors and is_patient and call.intent.command[0] != b"BLPOP":
                self._world.violated(f"client {self._number}: {self._calls[0].intent} hangs")
            self._transport.abort()

    def data_received(self, data: bytes) -> None:
        self._reader.feed(data)
        while (reply := self._reader.gets()) is not False:
            if not self._calls:
                self._world.violated(f"client {self._number} got a reply to nothing: {reply!r}")
                return
            self._replied(self._calls.popleft(), reply)

    def _replied(self, call: Call, reply: Any) -> None:
        if call.intent.command[0] == b"SELECT":
            self._is_choosing = False
            if reply == b"OK":
                self.database = int(call.intent.command[1])
        if isinstance(reply, hiredis.ReplyError):
            text = str(reply).encode()
            self.was_busy |= text.startswith(b"BUSY")
            is_internal = b"user_script" in text or text.startswith((b"RAFTER.", b"NOSCRIPT"))
            is_of_operator = call.intent.command[0].startswith(b"RAFTER.")
            if is_internal or (self._plan.expects_no_errors and not is_of_operator):
                self._world.violated(f"client {self._number}: {call.intent} failed with {text!r}")
            is_failed = any(each in text for each in NOT_EXECUTED)
            self._record(call, Outcome.FAILED if is_failed else Outcome.UNKNOWN, None)
            return
        problem = call.intent.problem(reply)
        if problem:
            self._world.violated(f"client {self._number}: {problem}")
        self._record(call, Outcome.OK, reply)

    def _record(self, call: Call, outcome: Outcome, reply: Any) -> None:
        intent = call.intent
        self._world.note(f"client {self._number} {intent} {outcome.name} {reply!r}")
        self._world.tally[f"operations {outcome.name.lower()}"] += 1
        if outcome is Outcome.OK:
            self.succeeded.add(intent.key)
            self.answered[intent.command] = reply
            if self.node >= GATEWAY:
                self._world.tally[SERVED] += 1
            if intent.command[0] == b"EVAL":
                self._world.tally[SCRIPTS_EXECUTED] += 1
        if intent.kind is None:
            return
        if outcome is Outcome.UNKNOWN and intent.is_read:
            return
        self.history.append(
            Operation(
                client=self._number,
                key=intent.key,
                kind=intent.kind,
                arguments=intent.arguments,
                result=intent.result(reply) if outcome is Outcome.OK else None,
                invoked=call.invoked,
                completed=None if outcome is Outcome.UNKNOWN else self._now(),
                outcome=outcome,
                connection=self._connection,
            )
        )

    def _now(self) -> int:
        """Return the time in nanoseconds, a later one each time: all that happens has an order."""
        moment = max(self._workload.moment + 1, int(self._world.now * NANOSECONDS))
        self._workload.moment = moment
        return moment


def _packed(command: tuple[bytes, ...]) -> bytes:
    packed: bytes = hiredis.pack_command(command)  # type: ignore[arg-type]  # of any length
    return packed
