"""Clients that would not see an error: they turn their replies off, or close early.

Each connection appends the numbers from 0 on to two lists of its own. In the end:

- What was executed is a prefix of what was sent, unless the client has had an error.
- A client without replies whose connection has stayed open has lost nothing.
- A client that closes at once is never refused because of load, or taken for one that has given up.
  Those that close only their sending side show that, since the server cannot tell them apart.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, cast

from rafter_kv.data.machine.steps import NOT_STARTED
from rafter_kv.server.front_end.overload.control import ABANDONED, OVERLOADED
from rafter_kv.server.front_end.overload.patience import CLOSE_SECONDS
from rafterd.testing.loops import SimLoop
from rafterd.testing.network import SimTransport
from rafterd.testing.world import World
from tests.nemesis.clients import RETRY_SECONDS, Connection, LostError
from tests.sim.clients import PATIENCE_SECONDS
from tests.sim.gateways import Entrances
from tests.sim.plans import CLIENT_PORT, Plan

JUDGED = "senders judged"
CLIENTS = 3
PAUSE_SECONDS = (0.05, 0.6)
COUNTS = (1, 2, 3, 5, 8, 50)
_DROPS = {line.removeprefix("-") for line in (ABANDONED, OVERLOADED, NOT_STARTED)}
_SCRIPT = b"return redis.call('RPUSH', KEYS[1], ARGV[1])"

Words = tuple[bytes, ...]


@dataclass
class _Sent:
    """What one connection has sent."""

    kind: str
    keys: list[bytes]
    count: int = 0
    is_whole: bool = False
    """Whether all of it must be executed."""
    is_told: bool = False
    """Whether an error may have been sent to it before its close."""


class Senders:
    """Works from its creation until the last fault. `tags` are the slots that migrations aim at."""

    def __init__(
        self, world: World, loop: SimLoop, plan: Plan, entrances: Entrances, tags: Sequence[bytes]
    ) -> None:
        self._world = world
        self._loop = loop
        self._plan = plan
        self._entrances = entrances
        self._tags = tags
        self._sent: list[_Sent] = []
        self._tasks = [loop.create_task(self._work()) for _ in range(CLIENTS)]

    def finish(self, seconds: float, live_tags: Sequence[bytes]) -> None:
        """Wait for the clients, and judge those whose groups are available."""
        self._world.wait(seconds, lambda: all(task.done() for task in self._tasks))
        for task in self._tasks:
            task.result()
        prefixes = tuple(b"{%b}" % tag for tag in live_tags)
        judged = [each for each in self._sent if all(key.startswith(prefixes) for key in each.keys)]
        task = self._loop.create_task(self._judge(judged))
        self._world.wait(seconds, task.done)
        task.result()

    async def _connect(self) -> Connection:
        host = self._entrances[self._world.draw.choice(sorted(self._entrances))].host
        return await Connection.open((host, CLIENT_PORT))

    async def _work(self) -> None:
        world, plan = self._world, self._plan
        while world.now < plan.work_seconds:
            talk = world.draw.choice((self._silent, self._close, self._half_close, self._give_up))
            tags = world.draw.choices(self._tags, k=2)
            keys = [b"{%b}sent:%d:%d" % (tag, len(self._sent), at) for at, tag in enumerate(tags)]
            sent = _Sent(talk.__name__, keys)
            self._sent.append(sent)
            try:
                with contextlib.closing(await self._connect()) as connection:
                    await talk(connection, sent)
            except LostError as error:
                if plan.expects_no_errors:
                    world.violated(f"{sent} is disconnected without any fault: {error}")
            world.note(str(sent))
            await asyncio.sleep(plan.rest_seconds(world.now) + world.between(*PAUSE_SECONDS))

    async def _silent(self, connection: Connection, sent: _Sent) -> None:
        connection.send([(b"CLIENT", b"REPLY", b"OFF")])
        for _ in range(self._world.draw.randint(1, 6)):
            self._send(connection, sent)
            await asyncio.sleep(self._world.between(0.001, 0.5))
        if self._world.chance(0.7):
            connection.send([(b"CLIENT", b"REPLY", b"ON")])
            await connection.receive(PATIENCE_SECONDS)
            sent.is_whole = True
        sent.is_whole |= self._plan.expects_no_errors

    async def _close(self, connection: Connection, sent: _Sent) -> None:
        self._send(connection, sent)
        sent.is_whole = self._plan.expects_no_errors
        await self._leave(connection, sent)

    async def _half_close(self, connection: Connection, sent: _Sent) -> None:
        count, failures = self._send(connection, sent), list[Exception]()
        connection._writer.write_eof()
        far_end = _far_end(connection)
        for _ in range(count):
            reply = await connection.receive(PATIENCE_SECONDS)
            if isinstance(reply, Exception):
                is_prompt = far_end.heard_at - far_end.received_at < CLOSE_SECONDS
                if str(reply) in _DROPS and is_prompt and not failures:
                    self._world.violated(f"{sent} has closed at once, and gets {reply}")
                failures.append(reply)
                sent.is_told = True  # it may have left before the close arrived
        sent.is_whole = not failures

    async def _give_up(self, connection: Connection, sent: _Sent) -> None:
        count = self._send(connection, sent)
        end_seconds = self._world.now + self._world.between(0.2, 1.0)
        with contextlib.suppress(LostError):
            for _ in range(count):
                reply = await connection.receive(end_seconds - self._world.now)
                sent.is_told |= _is_error(reply)
            sent.is_whole = not sent.is_told
        await self._leave(connection, sent)

    async def _leave(self, connection: Connection, sent: _Sent) -> None:
        """Close. The replies that leave before the close arrives may have errors."""
        far_end, end_seconds = _far_end(connection), self._world.now + 1
        connection.close()
        while not far_end.has_end_arrived and self._world.now < end_seconds:  # noqa: ASYNC110
            await asyncio.sleep(0.002)
        sent.is_told |= far_end._on_the_way > 0 or not far_end.has_end_arrived

    def _send(self, connection: Connection, sent: _Sent) -> int:
        """Send some requests, and return the number of their replies."""
        draw, commands = self._world.draw, list[Words]()

        def push() -> Words:
            sent.count += 1
            return b"RPUSH", draw.choice(sent.keys), b"%d" % (sent.count - 1)

        for _ in range(draw.choice(COUNTS)):
            luck = draw.random()
            if luck < 0.1:
                commands += [(b"MULTI",), push(), push(), (b"EXEC",)]
            elif luck < 0.15:
                commands.append((b"EVAL", _SCRIPT, b"1", *push()[1:]))
            elif luck < 0.3:
                commands += [(b"LLEN", sent.keys[0]), push()]
            else:
                commands.append(push())
        connection.send(commands)
        return len(commands)

    async def _judge(self, judged: list[_Sent]) -> None:
        end_seconds = self._world.now + PATIENCE_SECONDS
        while judged:
            try:
                with contextlib.closing(await self._connect()) as connection:
                    while judged:
                        lists = await self._read(connection, judged[-1])
                        if self._is_settled(judged[-1], lists, self._world.now > end_seconds):
                            judged.pop()
            except LostError:
                await asyncio.sleep(RETRY_SECONDS)

    async def _read(self, connection: Connection, sent: _Sent) -> list[list[int]]:
        reads = [(b"LRANGE", key, b"0", b"-1") for key in sent.keys]
        connection.send([(b"MULTI",), *reads, (b"EXEC",)])
        *_, lists = [await connection.receive(PATIENCE_SECONDS) for _ in range(4)]
        if _is_error(lists):
            raise LostError(str(lists))
        return [[int(each) for each in found] for found in lists]

    def _is_settled(self, sent: _Sent, lists: list[list[int]], is_late: bool) -> bool:
        found = sorted(lists[0] + lists[1])
        if any(each != sorted(each) for each in lists) or len({*found}) < len(found):
            self._world.violated(f"{sent} was executed out of order, or twice: {lists}")
        if found != [*range(len(found))] and not sent.is_told:
            self._world.violated(f"no prefix of {sent} was executed: {lists}")
        if sent.is_whole and len(found) < sent.count:
            if not is_late:
                return False
            self._world.violated(f"{sent} has lost writes unseen: {lists}")
        self._world.tally[JUDGED] += 1
        return True


def _far_end(connection: Connection) -> SimTransport:
    return cast("SimTransport", connection._writer.transport).other


def _is_error(reply: Any) -> bool:
    return isinstance(reply, Exception)
