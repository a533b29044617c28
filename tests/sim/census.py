"""A client that checks the commands for a whole database while slots move.

It fills a database of its own, counts and lists the keys for a while, flushes it, and starts again.
After a write with an unknown outcome it goes on in the next database.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import Any

from rafterd.testing.loops import SimLoop
from rafterd.testing.world import World
from tests.nemesis.clients import RETRY_SECONDS, Connection, LostError, choose_database
from tests.sim.gateways import Entrances
from tests.sim.plans import CLIENT_PORT, DATABASES, Plan

COUNTED = "databases counted"
KEYS = 12
FLUSH_CHANCE = 0.1
PAUSE_SECONDS = (0.02, 0.8)
ANSWER_SECONDS = 12.0


class Census:
    """Works from its creation until the last fault."""

    def __init__(self, world: World, loop: SimLoop, plan: Plan, entrances: Entrances) -> None:
        self._world = world
        self._plan = plan
        self._entrances = entrances
        self._database = DATABASES
        self._keys: list[bytes] = []
        self._task = loop.create_task(self._work())

    def finish(self, seconds: float) -> None:
        self._world.wait(seconds, self._task.done)
        self._task.result()

    @property
    def _is_over(self) -> bool:
        return self._world.now >= self._plan.work_seconds or self._database > DATABASES + 1

    async def _work(self) -> None:
        world = self._world
        while not self._is_over:
            host = self._entrances[world.draw.choice(sorted(self._entrances))].host
            try:
                with contextlib.closing(await Connection.open((host, CLIENT_PORT))) as connection:
                    await choose_database(connection, self._database)
                    await self._use(connection)
            except LostError as error:
                if self._plan.expects_no_errors:
                    world.violated(f"the census fails without any fault: {error}")
                await asyncio.sleep(RETRY_SECONDS)

    async def _use(self, connection: Connection) -> None:
        world = self._world
        while not self._is_over:
            if not self._keys or world.chance(FLUSH_CHANCE):
                await self._write(connection)
            await self._count(connection)
            await asyncio.sleep(self._plan.rest_seconds(world.now) + world.between(*PAUSE_SECONDS))

    async def _write(self, connection: Connection) -> None:
        count = 0 if self._keys else KEYS
        self._keys = sorted({b"c%d" % self._world.random_bits(20) for _ in range(count)})
        pairs = [word for key in self._keys for word in (key, key)]
        try:
            await self._ask(connection, b"MSET" if pairs else b"FLUSHDB", *pairs)
        except LostError:
            self._database, self._keys = self._database + 1, []
            raise

    async def _count(self, connection: Connection) -> None:
        name = self._world.draw.choice((b"DBSIZE", b"KEYS", b"SCAN", b"MGET"))
        expected: object = self._keys
        if name == b"SCAN":
            found = await self._scan(connection)
        elif name == b"KEYS":
            found = sorted(await self._ask(connection, name, b"*"))
        elif name == b"MGET" and self._keys:
            found = await self._ask(connection, name, *self._keys)
        else:
            name, expected = b"DBSIZE", len(self._keys)
            found = await self._ask(connection, name)
        self._world.tally[COUNTED] += 1
        if found != expected:
            self._world.violated(f"{name.decode()} returns {found}, not {expected}")

    async def _scan(self, connection: Connection) -> list[bytes]:
        found, cursor = set(), b""
        while cursor != b"0":
            cursor, keys = await self._ask(connection, b"SCAN", cursor or b"0", b"COUNT", b"5")
            found.update(keys)
        return sorted(found)

    async def _ask(self, connection: Connection, *words: bytes) -> Any:
        connection.send([words])
        reply = await connection.receive(ANSWER_SECONDS)
        self._world.note(f"census {words[:2]} {reply!r}")
        if isinstance(reply, Exception):
            if str(reply).startswith("RAFTER."):
                self._world.violated(f"{words} fails with the internal error {reply}")
            raise LostError(str(reply))
        return reply
