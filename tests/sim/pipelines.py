"""Clients whose pipelines race on a few keys of different groups; `serial_order.py` judges them.

They use the shared client port, where a connection's order holds across groups. Each pipeline is
cut at random bytes, so that the server gets it in several reads.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence
from itertools import count, pairwise
from typing import Any, NamedTuple

from rafterd.testing.loops import SimLoop
from rafterd.testing.world import NANOSECONDS, World
from tests.nemesis.clients import RETRY_SECONDS, Connection, LostError, encode
from tests.sim.clients import NOT_EXECUTED, PATIENCE_SECONDS
from tests.sim.gateways import Entrances
from tests.sim.plans import CLIENT_PORT, Plan
from tests.sim.serial_order import READS, Request, Words, unexplained

ORDERED = "pipelined requests ordered"
CLIENTS = 3
KEYS = 3
DEPTH_MAX = 6
REQUESTS_MAX = 60
"""Of one set of keys. The search is quick while it has few requests with an unknown outcome."""
PAUSE_SECONDS = (0.3, 2.0)
NAMES = (b"SET", b"SET", b"GETSET", b"GETSET", b"MSET", b"MSET", b"DEL", b"UNLINK", *READS)
SCRIPT = b"return redis.call(unpack(ARGV))"


class _KeySet(NamedTuple):
    keys: list[bytes]
    requests: list[Request]


class Pipelines:
    """Works from its creation until `finish`. `tags` are the slots that migrations aim at."""

    def __init__(
        self,
        world: World,
        loop: SimLoop,
        plan: Plan,
        entrances: Entrances,
        tags: Sequence[bytes],
    ) -> None:
        self._world = world
        self._plan = plan
        self._entrances = entrances
        self._tags = tags
        self._numbers = count(1)
        self._moment = 0
        self._is_over = False
        self._sets: list[_KeySet] = []
        self._change_keys()
        self._start = asyncio.Event()
        self._tasks = [loop.create_task(self._work(is_reader=not at)) for at in range(CLIENTS)]
        self._race_regularly()

    def race(self) -> None:
        """Have all idle clients send a pipeline at about the same time."""
        self._start.set()
        self._start.clear()

    def finish(self, seconds: float) -> None:
        """Wait for the last replies, and judge all of them."""
        self._is_over = True
        self.race()
        self._world.wait(seconds, lambda: all(task.done() for task in self._tasks))
        for task in self._tasks:
            task.result()
        for each in self._sets:
            if problem := unexplained(each.requests):
                self._world.violated(f"pipelines across groups: {problem}")

    def _race_regularly(self) -> None:
        world = self._world
        if not self._plan.rest_seconds(world.now):
            self.race()
        if world.now < self._plan.work_seconds:
            world.after(world.between(*PAUSE_SECONDS), self._race_regularly)

    def _change_keys(self) -> None:
        tags = self._world.draw.sample(self._tags, KEYS)
        self._sets.append(_KeySet([b"{%b}o%d" % (tag, len(self._sets)) for tag in tags], []))

    async def _work(self, *, is_reader: bool) -> None:
        world, used = self._world, self._sets[-1]
        while not self._is_over:
            host = self._entrances[world.draw.choice(sorted(self._entrances))].host
            number = next(self._numbers)
            try:
                with contextlib.closing(await Connection.open((host, CLIENT_PORT))) as connection:
                    while not self._is_over and await self._start.wait() and not self._is_over:
                        # The reader is late to change keys: it sees what unknown writes have left.
                        keys, used = used if is_reader else self._sets[-1], self._sets[-1]
                        for _ in range(world.draw.randint(1, 3) if is_reader else 1):
                            await self._exchange(connection, number, keys, is_reader)
            except LostError as error:
                if self._plan.expects_no_errors:
                    world.violated(f"a pipeline fails without any fault: {error}")
                await asyncio.sleep(RETRY_SECONDS)

    async def _exchange(
        self, connection: Connection, number: int, keys: _KeySet, is_reader: bool
    ) -> None:
        """Send one pipeline, and record its replies."""
        world, draw = self._world, self._world.draw
        sent = []
        for _ in range(draw.randint(1, DEPTH_MAX // 2 if is_reader else DEPTH_MAX)):
            commands, wire = self._draw_request(
                keys.keys, (*READS, b"MGET") if is_reader else NAMES
            )
            keys.requests.append(Request(number, commands, self._now()))
            sent.append((keys.requests[-1], wire))
        data = b"".join(encode(command) for _, wire in sent for command in wire)
        cuts = sorted(draw.sample(range(1, len(data)), draw.choice((0, 0, 1, 3))))
        commit_seconds = self._plan.delay_seconds[1] + self._plan.sync_seconds[1]
        try:
            for begin, end in pairwise((0, *cuts, len(data))):
                await asyncio.sleep(commit_seconds * world.between(0.02, 2.0))
                connection.send_bytes(data[begin:end])
            for request, wire in sent:
                replies = [await connection.receive(PATIENCE_SECONDS) for _ in wire]
                self._record(keys, request, wire, replies[-1])
        finally:
            has_unknown = any(each.replies is None and not each.is_read for each, _ in sent)
            if keys is self._sets[-1] and (has_unknown or len(keys.requests) >= REQUESTS_MAX):
                self._change_keys()

    def _draw_request(
        self, keys: list[bytes], names: Sequence[bytes]
    ) -> tuple[tuple[Words, ...], list[Words]]:
        """Return atomic commands, and how they are sent: plain, in MULTI, or by a script."""
        command, luck = self._draw_command(keys, names), self._world.draw.random()
        if luck < 0.1:
            both = command, self._draw_command(keys, names)
            return both, [(b"MULTI",), *both, (b"EXEC",)]
        if luck < 0.15 and self._plan.has_transactions:
            return (command,), [(b"EVAL", SCRIPT, b"1", command[1], *command)]
        return (command,), [command]

    def _draw_command(self, keys: list[bytes], names: Sequence[bytes]) -> Words:
        draw = self._world.draw
        name = draw.choice(names)
        words = draw.sample(keys, 1 if name[:3] in (b"GET", b"SET") else draw.randint(2, KEYS))
        if name.endswith(b"SET"):
            value = b"%d" % next(self._numbers)
            words = [word for key in words for word in (key, value)]
        return name, *words

    def _record(self, keys: _KeySet, request: Request, wire: list[Words], reply: Any) -> None:
        world = self._world
        request.completed = self._now()
        world.note(f"pipeline {request.connection} {wire} {reply!r}")
        if not isinstance(reply, Exception):
            request.replies = reply if len(wire) > 1 else [reply]
            world.tally[ORDERED] += 1
            return
        text = str(reply).encode()
        if self._plan.expects_no_errors or text.startswith(b"RAFTER."):
            world.violated(f"{wire} failed with {reply}")
        if any(each in text for each in NOT_EXECUTED):
            keys.requests.remove(request)

    def _now(self) -> int:
        self._moment = max(self._moment + 1, int(self._world.now * NANOSECONDS))
        return self._moment
