"""Transactions on the keys of a change feed and on its stream, and a check of every entry.

Each key has one writer, whose replies tell exactly which entries it must have, including
expirations. Other clients empty the stream in every way that is atomic for an ordinary key, so all
entries must be found in the end. For any event loop.
"""

import asyncio
import contextlib
from collections import defaultdict
from itertools import combinations, count

from tests.nemesis.clients import Connection, LostError

MULTI, EXEC = (b"MULTI",), (b"EXEC",)
EXPIRE, EXPIRED = (b"expire", None), (b"expired", None)
RENEW = b"""redis.call('INCR', KEYS[2])
return {redis.call('INCR', KEYS[1]), redis.call('PEXPIRE', KEYS[1], ARGV[1])}"""
MOVE = b"""for _, entry in ipairs(redis.call('XRANGE', KEYS[1], '-', '+')) do
redis.call('XADD', KEYS[2], entry[1], unpack(entry[2])) end return redis.call('DEL', KEYS[1])"""
LENGTH = b"return redis.call('XLEN', KEYS[1])"
ANSWER_SECONDS = 6
CHECKS_MAX = 60


class FeedAudit:
    """`address` returns where to connect next. `problems` is complete after `check`."""

    def __init__(self, address, random, think_seconds):
        self._address, self._random, self._think_seconds = address, random, think_seconds
        self._stream = b"audit%d" % random.randrange(100)
        self._numbers = count(1)
        self._is_created = False
        self._expected = defaultdict(list)
        self._possible = {}
        """By key, the entries that may follow the expected ones after an unknown outcome."""
        self._taken = []
        self.entries = {}
        """All that anybody has read, by sequence."""
        self.problems = []

    async def run(self, is_over):
        """Work until the event is set. It may be called again."""
        while not (self._is_created or is_over.is_set()):
            with contextlib.suppress(LostError):
                create = b"RAFTER.FEED", b"CREATE", self._stream, b"MATCH", b"audited:*", b"VALUES"
                await self._ask(create)
                self._is_created = True
            await asyncio.sleep(0.1)
        steps = self._use_key, self._use_key, self._drain
        await asyncio.gather(*[self._repeat(step, is_over) for step in steps])

    async def _repeat(self, step, is_over):
        while not is_over.is_set():
            with contextlib.suppress(LostError):
                await step()
            await asyncio.sleep(self._random.uniform(0, 2 * self._think_seconds))

    @contextlib.asynccontextmanager
    async def _connected(self, address=None):
        """Yield a function that sends a pipeline and returns its last reply. Raises LostError."""

        async def ask(*commands):
            connection.send(commands)
            reply = [await connection.receive(ANSWER_SECONDS) for _ in commands][-1]
            parts = reply if isinstance(reply, list) else [reply]
            if any(isinstance(each, Exception) for each in parts):
                raise LostError(str(reply))
            return reply

        with contextlib.closing(await Connection.open(address or self._address())) as connection:
            yield ask

    async def _ask(self, *commands):
        async with self._connected() as ask:
            return await ask(*commands)

    def _other_key(self):
        return b"unaudited:%d" % self._random.randrange(64)

    # Writers ----------------------------------------------------------------------------------

    async def _use_key(self):
        """Renew a new key several times near its deadline, and end it."""
        draw, clock = self._random, asyncio.get_running_loop().time
        tag = draw.choice((b"{%b}" % self._stream, b""))
        key, value = b"audited:%b%d" % (tag, next(self._numbers)), 0
        expected = self._expected[key]
        async with self._connected() as ask:
            seconds = 0.01
            for _ in range(draw.randint(2, 5)):
                ttl = b"%d" % (1 + 1000 * min(seconds, 0.2) * draw.uniform(0.5, 2))
                began, increased = clock(), (b"incrby", b"%d" % (value + 1))
                self._possible[key] = [increased, EXPIRED, (b"incrby", b"1"), EXPIRE, EXPIRED]
                found = await self._renew(ask, key, ttl, bool(tag))
                expected += [EXPIRED] if value and found == 1 else []
                expected += [(b"incrby", b"%d" % found), EXPIRE]
                value, seconds = found, clock() - began
            self._possible[key] = [(b"del", None), EXPIRED]
            replies = await ask(MULTI, (b"DEL", key), (b"INCR", self._other_key()), EXEC)
            expected.append((b"del", None) if replies[0] else EXPIRED)
            del self._possible[key]

    async def _renew(self, ask, key, ttl, is_beside_stream):
        """Increase a key and set its TTL atomically; return the new value."""
        luck, other = self._random.random(), self._other_key()
        writes = (b"INCR", key), (b"PEXPIRE", key, ttl)
        if luck < 0.2:
            return (await ask((b"EVAL", RENEW, b"2", key, other, ttl)))[0]
        if luck > 0.4 or not is_beside_stream:
            return (await ask(MULTI, *writes, (b"INCR", other), EXEC))[0]
        lengths = (b"XLEN", self._stream), (b"EVAL", LENGTH, b"1", self._stream)
        value, _, plain, scripted = await ask(MULTI, *writes, *lengths, EXEC)
        if plain != scripted:
            self.problems.append(f"a script sees {scripted} entries, the XLEN before it {plain}")
        return value

    # Consumers --------------------------------------------------------------------------------

    async def _drain(self):
        stream, way = self._stream, self._random.randrange(6)
        if way < 3:
            await self._drain_under_watch([(b"INCR", self._other_key())] if way == 2 else [])
            return
        tag = self._random.choice((b"{%b}" % stream, b"", b""))
        target = b"taken:%b%d" % (tag, next(self._numbers))
        self._taken.append(target)
        if way == 3:
            await self._ask((b"RENAME", stream, target))
        elif way == 4:
            await self._ask(MULTI, (b"COPY", stream, target), (b"DEL", stream), EXEC)
        else:
            await self._ask((b"EVAL", MOVE, b"2", stream, target))

    async def _drain_under_watch(self, others):
        """Delete what was read, while another connection writes in the group of the stream."""
        stream, address = self._stream, self._address()
        async with self._connected(address) as ask, self._connected(address) as write:
            for _ in range(3):
                await ask((b"WATCH", stream))
                self._note(await ask((b"XRANGE", stream, b"-", b"+")))
                key = b"audited:{%b}%d" % (stream, next(self._numbers))
                self._possible[key] = [(b"set", b"1")]
                racing = write((b"SET", key, b"1")), ask(MULTI, (b"DEL", stream), *others, EXEC)
                for reply in await asyncio.gather(*racing, return_exceptions=True):
                    if isinstance(reply, BaseException):
                        raise reply
                self._expected[key] = self._possible.pop(key)

    def _note(self, entries):
        for _, items in entries:
            fields = dict(zip(items[::2], items[1::2], strict=True))
            if self.entries.setdefault(int(fields[b"sequence"]), fields) != fields:
                self.problems.append(f"the sequence of {fields} was used before")

    # The check --------------------------------------------------------------------------------

    async def check(self):
        """Compare all entries with the history, and drop the feed. All groups must be up."""
        if not self._is_created:
            return
        differences = []
        for _ in range(CHECKS_MAX):  # expirations and deliveries may still be due
            try:
                if not (differences := await self._compare()):
                    await self._ask((b"RAFTER.FEED", b"DROP", self._stream))
                    return
            except LostError as error:
                differences = differences or [f"the feed cannot be read: {error}"]
            await asyncio.sleep(0.25)
        self.problems += differences

    async def _compare(self):
        async with self._connected() as ask:
            rows = await ask((b"RAFTER.FEED", b"LIST"))
            for key in [self._stream, *self._taken]:
                self._note(await ask((b"XRANGE", key, b"-", b"+")))
        last = [row[row.index(b"sequence") + 1] for row in rows if self._stream in row]
        if lost := sorted({*range(1, 1 + max([0, *last, *self.entries]))} - self.entries.keys()):
            return [f"{len(lost)} entries were deleted unread, first the sequence {lost[0]}"]
        by_key = defaultdict(list)
        for _, fields in sorted(self.entries.items()):
            by_key[fields[b"key"]].append((fields[b"event"], fields.get(b"value")))
        return [
            f"{key} has the entries {by_key[key]}, but its history is {self._expected[key]}"
            for key in sorted({*by_key, *self._expected})
            if not self._explains(key, by_key[key])
        ]

    def _explains(self, key, found):
        expected = self._expected[key]
        rest = tuple(found[len(expected) :])
        is_possible = rest in combinations(self._possible.get(key, ()), len(rest))
        return found[: len(expected)] == expected and is_possible
