"""A crowd of clients on one node, whose reads of several groups share their rounds.

One writer waits for each reply, so the keys pass through a known sequence of states. A read must
return one of them, and none before a state that anybody had seen when it was sent.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Sequence
from itertools import count
from typing import Any

from rafterd.testing.loops import SimLoop
from rafterd.testing.world import World
from tests.nemesis.clients import RETRY_SECONDS, Connection, LostError
from tests.sim.clients import PATIENCE_SECONDS
from tests.sim.gateways import Entrances
from tests.sim.plans import CLIENT_PORT, Plan
from tests.sim.serial_order import Words

READ = "reads of a crowd checked"
READERS = 6
KEYS = 4
BURST = 4
"""The requests that each client sends in a row."""
PAUSE_SECONDS = (0.2, 1.0)
SCRIPT = b"for _, key in ipairs(KEYS) do redis.call('SET', key, ARGV[1]) end"


class _States:
    """The values that some keys have had. The last write may not have been executed."""

    def __init__(self, keys: list[bytes]) -> None:
        self.keys = keys
        self.values: list[dict[bytes, bytes]] = [{}]
        self.seen = 0

    def find(self, first: int, keys: Sequence[bytes], values: list[Any]) -> int | None:
        """Return the earliest state from `first` on in which keys have these values."""
        later = range(first, len(self.values))
        return next((at for at in later if [*map(self.values[at].get, keys)] == values), None)


class Readers:
    """Works from its creation until `finish`. `tags` are the slots that migrations aim at."""

    def __init__(
        self,
        world: World,
        loop: SimLoop,
        plan: Plan,
        entrances: Entrances,
        tags: Sequence[bytes],
    ) -> None:
        self._world, self._plan, self._entrances, self._tags = world, plan, entrances, tags
        self._numbers = count()
        self._states = self._new_states()
        self._is_over = False
        self._burst = asyncio.Event()
        self._crowded_host = self._any_host()
        self._tasks = [loop.create_task(self._work(self._write, self._any_host))] + [
            loop.create_task(self._work(self._read, lambda: self._crowded_host))
            for _ in range(READERS)
        ]
        self._burst_regularly()

    def burst(self) -> None:
        """Wake all idle clients at once."""
        self._burst.set()
        self._burst.clear()

    def finish(self, seconds: float) -> None:
        """Wait for the last replies."""
        self._is_over = True
        self._burst.set()
        self._world.wait(seconds, lambda: all(task.done() for task in self._tasks))
        for task in self._tasks:
            task.result()

    def _burst_regularly(self) -> None:
        if self._world.now < self._plan.work_seconds and not self._is_over:
            self.burst()
            self._world.after(self._world.between(*PAUSE_SECONDS), self._burst_regularly)

    def _any_host(self) -> str:
        return self._entrances[self._world.draw.choice(sorted(self._entrances))].host

    def _new_states(self) -> _States:
        tags = self._world.draw.sample(self._tags, KEYS)
        return _States([b"{%b}crowd%d" % (tag, next(self._numbers)) for tag in tags])

    async def _work(
        self, request: Callable[[Connection], Awaitable[None]], host: Callable[[], str]
    ) -> None:
        while not self._is_over:
            try:
                with contextlib.closing(await Connection.open((host(), CLIENT_PORT))) as connection:
                    while await self._burst.wait() and not self._is_over:
                        for _ in range(BURST):
                            if not self._is_over:
                                await request(connection)
            except LostError:
                self._crowded_host = self._any_host()
                await asyncio.sleep(RETRY_SECONDS)

    async def _ask(self, connection: Connection, commands: list[Words]) -> list[Any]:
        connection.send(commands)
        replies = [await connection.receive(PATIENCE_SECONDS) for _ in commands]
        self._world.note(f"crowd {commands} {replies!r}")
        for error in [str(each) for each in replies if isinstance(each, Exception)]:
            if self._plan.expects_no_errors or error.startswith("RAFTER.") or "to share" in error:
                self._world.violated(f"{commands} failed with {error}")
        return replies

    async def _write(self, connection: Connection) -> None:
        draw, states = self._world.draw, self._states
        keys, value = draw.sample(states.keys, draw.randint(1, KEYS)), b"%d" % len(states.values)
        mset = (b"MSET", *[word for key in keys for word in (key, value)])
        script = (b"EVAL", SCRIPT, b"%d" % len(keys), *keys, value)
        states.values.append(states.values[-1] | dict.fromkeys(keys, value))
        try:
            [reply] = await self._ask(connection, [script if self._world.chance(0.2) else mset])
            if not isinstance(reply, Exception):
                states.seen = len(states.values) - 1
        finally:
            if states.seen < len(states.values) - 1:  # it may yet be executed, at any time
                self._states = self._new_states()

    async def _read(self, connection: Connection) -> None:
        draw, states = self._world.draw, self._states
        keys, first = draw.sample(states.keys, draw.randint(2, KEYS)), states.seen
        gets: list[Words] = [(b"GET", key) for key in keys]
        commands = draw.choice([gets, [(b"MULTI",), *gets, (b"EXEC",)], *[[(b"MGET", *keys)]] * 3])
        replies = await self._ask(connection, commands)
        if any(isinstance(each, Exception) for each in replies):
            return
        pipelined = [([key], [reply]) for key, reply in zip(keys, replies, strict=False)]
        for named, values in pipelined if commands is gets else [(keys, replies[-1])]:
            found = states.find(first, named, values)
            if found is None:
                self._world.violated(f"{commands} has read no state from {first} on: {replies}")
                return
            first = found
        states.seen = max(states.seen, first)
        self._world.tally[READ] += 1
