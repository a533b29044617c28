"""Clients that search while another changes the documents, with a brute-force check of each reply.

The one writer numbers its transactions and repeats each until it is executed, so the documents go
through known states. A reply must be right for a state that may have been current during its
search, and that is not older than one which a completed search has seen.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from typing import Any

from rafter_kv.data.search.libraries import LIBRARIES
from rafterd.testing.loops import SimLoop
from rafterd.testing.world import World
from tests.nemesis.clients import RETRY_SECONDS, Connection, LostError
from tests.sim.gateways import Entrances, shard_port
from tests.sim.plans import CLIENT_PORT, Plan
from tests.support.search_model import (
    PREFIX,
    Document,
    RandomSearch,
    definition,
    random_document,
    writes,
)

SEARCHED = "searches checked"
CHANGED = "documents changed"
SEARCHERS = 3
KEYS = 10
PAUSE_SECONDS = (0.001, 0.12)
ANSWER_SECONDS = 12.0
INDEX = b"documents"
VERSION = b"version of the documents"

_WRITE = b"""
if tonumber(redis.call('GET', KEYS[1]) or 0) + 1 ~= tonumber(ARGV[1]) then return end
local at = 2
while at <= #ARGV do
  redis.call(unpack(ARGV, at + 1, at + ARGV[at]))
  at = at + 1 + ARGV[at]
end"""
_CALL = b"return redis.call(unpack(ARGV))"


class Searchers:
    """Work from their creation until the last fault."""

    def __init__(self, world: World, loop: SimLoop, plan: Plan, entrances: Entrances) -> None:
        LIBRARIES.load()  # on a thread, it would take real time
        self._world, self._plan, self._entrances = world, plan, entrances
        self._is_json = world.chance(0.5)
        self._is_created = False
        self._states: list[dict[bytes, Document]] = [{}]
        """The last one may not be reached yet."""
        self._oldest = 0
        """The first state that a search may still see."""
        self._commands: list[list[bytes]] = []
        """The transaction that leads to the last state, until it is known to be executed."""
        steps = [self._write, *[self._search] * SEARCHERS]
        self._tasks = [loop.create_task(self._repeat(step)) for step in steps]

    def finish(self, seconds: float) -> None:
        for task in self._tasks:
            self._world.wait(seconds, task.done)
            task.result()

    async def _repeat(self, step: Callable[[Connection], Awaitable[None]]) -> None:
        world = self._world
        while world.now < self._plan.work_seconds:
            entrance = self._entrances[world.draw.choice(sorted(self._entrances))]
            port = shard_port(world, self._plan, entrance)
            address = entrance.host, CLIENT_PORT if step == self._write else port
            try:
                with contextlib.closing(await Connection.open(address)) as connection:
                    while world.now < self._plan.work_seconds:
                        await step(connection)
                        pause_seconds = world.draw.uniform(*PAUSE_SECONDS)
                        await asyncio.sleep(self._plan.rest_seconds(world.now) + pause_seconds)
            except LostError as error:
                if self._plan.expects_no_errors or str(error).startswith("RAFTER."):
                    world.violated(f"a client of searches fails: {error}")
                await asyncio.sleep(RETRY_SECONDS)

    async def _ask(self, connection: Connection, *commands: list[bytes]) -> Any:
        """Send a pipeline, and return its last reply. Raises LostError for any error."""
        connection.send([tuple(command) for command in commands])
        replies = [await connection.receive(ANSWER_SECONDS) for _ in commands]
        for reply in [*replies, *(replies[-1] if isinstance(replies[-1], list) else ())]:
            if isinstance(reply, Exception) and "Index already exists" not in str(reply):
                if "no such index" in str(reply):
                    self._world.violated("the index is lost")
                raise LostError(str(reply))
        return replies[-1]

    def _plan_transaction(self) -> None:
        draw, documents = self._world.draw, dict(self._states[-1])
        for _ in range(draw.randint(1, 4)):
            key, other = (b"%b%d" % (PREFIX, number) for number in draw.sample(range(KEYS), 2))
            kind = draw.choice(["set", "set", "rename", "DEL", "PEXPIRE", "field"])
            if kind == "set" or key not in documents:
                documents[key] = random_document(draw)
                self._commands += writes(key, documents[key], self._is_json)
            elif kind == "rename":
                documents[other] = documents.pop(key)
                self._commands.append([b"RENAME", key, other])
            elif kind == "field":
                documents[key] = documents[key] | {"n": draw.randint(-5, 5)}
                head = [b"JSON.SET", key, b"$.n"] if self._is_json else [b"HSET", key, b"n"]
                self._commands.append([*head, b"%d" % documents[key]["n"]])
            else:
                del documents[key]
                self._commands.append([b"DEL", key] if kind == "DEL" else [b"PEXPIRE", key, b"0"])
        self._commands.append([b"SET", VERSION, b"%d" % len(self._states)])
        self._states.append(documents)

    async def _write(self, connection: Connection) -> None:
        if not self._is_created:
            await self._ask(connection, [b"FT.CREATE", INDEX, *definition(self._is_json)])
            self._is_created = True
        if not self._commands:
            self._plan_transaction()
        number = len(self._states) - 1
        if self._world.chance(0.3):
            words = [word for each in self._commands for word in (b"%d" % len(each), *each)]
            await self._ask(connection, [b"EVAL", _WRITE, b"1", VERSION, b"%d" % number, *words])
        elif (
            int(await self._ask(connection, [b"WATCH", VERSION], [b"GET", VERSION]) or 0) == number
        ):
            await self._ask(connection, [b"UNWATCH"])
        elif await self._ask(connection, [b"MULTI"], *self._commands, [b"EXEC"]) is None:
            return
        self._commands, self._oldest = [], number
        self._world.tally[CHANGED] += 1

    async def _search(self, connection: Connection) -> None:
        if not self._is_created:
            return
        world, oldest = self._world, self._oldest
        search = RandomSearch(world.draw, INDEX, depth=1)
        way = world.draw.choice(["alone"] * 6 + ["MULTI", "script"])
        if way == "MULTI":
            (reply,) = await self._ask(connection, [b"MULTI"], search.command, [b"EXEC"])
        else:
            head = [b"EVAL", _CALL, b"0"] if way == "script" else []
            reply = await self._ask(connection, [*head, *search.command])
        problems = [search.mismatch(reply, documents) for documents in self._states[oldest:]]
        if all(problems):
            world.violated(f"a search ({way}) has seen no state of the cluster: {problems[-1]}")
        else:
            self._oldest = max(self._oldest, oldest + problems.index(""))
        world.tally[SEARCHED] += 1
