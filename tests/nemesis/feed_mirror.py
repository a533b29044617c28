"""Writers, and a consumer that rebuilds their keys from a change feed. For any event loop."""

import asyncio
import contextlib
from random import Random

from tests.nemesis.clients import Connection, LostError

COUNTERS = [b"app:counter:%d" % number for number in range(16)]
OTHERS = [b"app:%d" % number for number in range(16)]
INCREMENT_BOTH = b"redis.call('INCR', KEYS[1]) redis.call('INCR', ARGV[1])"
TRIM = b"redis.call('INCR', KEYS[2]) redis.call('XTRIM', KEYS[1], 'MINID', ARGV[1])"


class FeedMirror:
    """Each counter must appear with every value once, and in order."""

    def __init__(self, addresses, seed, think_seconds=0.02):
        self._addresses, self._think_seconds = addresses, think_seconds
        self._random = Random(seed)
        self.stream = b"feed:%d" % seed
        self.copy = {}
        self.sequence = 0
        self._last_id = b"0"
        self.is_over = False

    async def run(self):
        """Work until `is_over`; then the copy must become equal to the keys."""
        create = b"RAFTER.FEED", b"CREATE", self.stream, b"MATCH", b"app:*", b"VALUES"
        assert await self._ask(create) == b"OK"
        await asyncio.gather(*map(self._repeat, [self._consume, *[self._write] * 3]))
        for _ in range(50):
            await self._consume()
            values = await self._ask((b"MGET", *COUNTERS, *OTHERS))
            if values == [*map(self.copy.get, COUNTERS + OTHERS)]:
                assert self.copy.keys() <= {*COUNTERS, *OTHERS}
                return
        raise AssertionError(f"the copy is {self.copy}, and the keys are {values}")

    async def _repeat(self, step):
        while not self.is_over:
            await step()
            await asyncio.sleep(self._random.uniform(0, 2 * self._think_seconds))

    async def _ask(self, *commands):
        """Return the last reply, on a new connection to any node."""
        try:
            address = self._random.choice(self._addresses)
            with contextlib.closing(await Connection.open(address)) as connection:
                connection.send(commands)
                return [await connection.receive(10) for _ in commands][-1]
        except LostError as error:
            return error

    async def _write(self):
        draw = self._random
        (first, second), (one, other) = draw.sample(COUNTERS, 2), draw.sample(OTHERS, 2)
        value = b"%d" % draw.getrandbits(30)
        both = [(b"MULTI",), (b"INCR", first), (b"INCR", second), (b"EXEC",)]
        choices = [
            [(b"INCR", key) for key in COUNTERS],
            both,
            [(b"WATCH", one), (b"SET", one, value), *both],  # rolled back
            [(b"MSET", one, value, other, value, b"not app", value)],
            [(b"SET", one, value, b"PX", b"%d" % draw.randrange(1, 200))],
            [(b"DEL", one, other)],
            [(b"RENAME", one, other)],
            [(b"APPEND", one, b"+")],
            [(b"EVAL", INCREMENT_BOTH, b"1", first, second)],
            [(b"EVAL", TRIM, b"2", self.stream, first, self._last_id)],
        ]
        await self._ask(*draw.choice(choices))

    async def _consume(self):
        reply = await self._ask(
            (b"XREAD", b"BLOCK", b"200", b"STREAMS", self.stream, self._last_id)
        )
        for entry_id, items in reply[0][1] if isinstance(reply, list) else ():
            fields = dict(zip(items[::2], items[1::2], strict=True))
            self._last_id, key = entry_id, fields[b"key"]
            self.sequence += 1
            assert int(fields[b"sequence"]) == self.sequence, fields
            if key in COUNTERS:
                assert int(fields[b"value"]) == int(self.copy.get(key, 0)) + 1, fields
            if b"value" in fields:
                self.copy[key] = fields[b"value"]
            elif fields[b"event"] != b"expire":
                assert self.copy.pop(key, None) is not None, fields
