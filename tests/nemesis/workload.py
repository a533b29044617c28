"""The operations that clients run: on what keys, which commands, and what the replies mean.

Histories are split by *object*: one key, or several that commands use together. Each team of
clients uses a few objects until they reach the checker's operation limit, then takes new ones. All
objects are read again at the end.
"""

from __future__ import annotations

import copy
import random
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple

from tests.linear.history import Outcome
from tests.linear.marks import READS
from tests.nemesis import replies

Words = tuple[bytes, ...]

TEAM_CLIENTS = 8
OBJECTS_AT_A_TIME = 3
OPERATIONS_MAX = 400
"""Per object, excluding the final reads."""
UNKNOWN_WRITES_MAX = 8
"""An object is retired after this many writes of unknown outcome."""
PARTS = ("a", "b", "c")
"""The keys of a batch, under one hash tag."""
SPREAD_PARTS = (*PARTS, "d", "e")
"""An object of several groups has two or more of these keys, where chance puts them."""
COUNT = "count"
"""One more key of a ledger: the number of its transfers."""
NOT_EXECUTED = ("nothing was executed", "EXECABORT")
REPLY_LOST = "TIMEOUT"
EXEC = (b"EXEC",)
READ_ALL = b"return redis.call('MGET', unpack(KEYS))"
SET_ALL = b"for _, key in ipairs(KEYS) do redis.call('SET', key, ARGV[1]) end return {1}"
ADD_TO_SUM = b"""
local function add(key, delta) redis.call('SET', key, (redis.call('GET', key) or 0) + delta) end
add(ARGV[3], ARGV[1] + ARGV[2])
if ARGV[2] ~= '0' then add(ARGV[4], -ARGV[2]) end
return redis.call('MGET', unpack(ARGV, 3))
"""
"""Takes an increment for the first key, an amount to move there from the second, and all keys."""
READ_SUM = b"""
local values = {}
for at, key in ipairs(ARGV) do values[at] = redis.call('GET', key) end
return values
"""
RUN_UNDECLARED = b"""
for _, key in ipairs(KEYS) do redis.call('EXISTS', key) end
return redis.call(unpack(ARGV))
"""
"""Runs the command in its arguments, after reading other keys."""
LEASE_MILLISECONDS = (20, 40, 80, 160)
"""About as long as commits take, so that renewals and reads often race with the expiration."""
FILLERS = tuple(b"f%d" % number for number in range(170))
POOL_PART = b"all"
FIELD = b"count"
WAITS_SECONDS = (0.05, 0.05, 0.05, 0.5, 0.5, 0.5, 0.5, 0.0)
"""How long clients of a pool wait; 0 is for ever, which ends when they lose their patience."""
DATABASES = 2
"""Each team has one of these databases."""


class Step(NamedTuple):
    """One operation to run: as the history calls it, and as the server does."""

    kind: str
    arguments: tuple[Any, ...]
    words: Words
    result_of: Callable[[Any], Any]
    """Turns a reply that is no error into a result of the history; StrangeReplyError."""
    before: tuple[Words, ...] = ()
    """Commands that go before it, in the same piece; an error of theirs is one of its own."""
    go_on: Callable[[Any], tuple[Words, ...]] | None = None
    """Returns the commands that the reply leads to. Then the reply to the last of them counts, and
    None says that another client was quicker."""

    @property
    def commands(self) -> tuple[Words, ...]:
        """What to send at first."""
        return (*self.before, self.words)

    @property
    def is_write(self) -> bool:
        """Whether it may change something."""
        return self.kind not in READS


def judge_reply(step: Step, reply: Any) -> tuple[Outcome, Any]:
    """Return what a reply says: the outcome, and the result if it is OK.

    An error that says that nothing was executed is FAILED. After any other it may have been.
    """
    if isinstance(reply, Exception):
        is_failure = any(text in str(reply) for text in NOT_EXECUTED)
        return (Outcome.FAILED if is_failure else Outcome.UNKNOWN), None
    if reply is None and step.go_on is not None:
        return Outcome.FAILED, None
    if isinstance(reply, list) and any(
        isinstance(each, Exception) and str(each).startswith(REPLY_LOST) for each in reply
    ):
        return Outcome.UNKNOWN, None
    return Outcome.OK, step.result_of(reply)


# ---- sorts of objects ----------------------------------------------------------------------------


def _register(generator: random.Random, key: bytes, value: bytes) -> Step:
    chance = generator.random()
    if chance < 0.5:
        return Step("read", (), (b"GET", key), replies.value)
    if chance < 0.95:
        return Step("write", (value,), (b"SET", key, value), replies.ok)
    return Step("delete", (), (b"DEL", key), replies.was_there)


def _exchange(generator: random.Random, key: bytes, value: bytes) -> Step:
    chance = generator.random()
    if chance < 0.3:
        return Step("read", (), (b"GET", key), replies.value)
    if chance < 0.5:
        return Step("set_if_absent", (value,), (b"SET", key, value, b"NX"), replies.was_set)
    if chance < 0.85:
        return Step("get_and_set", (value,), (b"GETSET", key, value), replies.value)
    return Step("delete", (), (b"DEL", key), replies.was_there)


def _counter(generator: random.Random, key: bytes, value: bytes) -> Step:
    if generator.random() < 0.3:
        return Step("read", (), (b"GET", key), replies.counter_value)
    delta = generator.randint(1, 9)
    return Step("add", (delta,), (b"INCRBY", key, b"%d" % delta), replies.integer)


def _append(generator: random.Random, key: bytes, value: bytes) -> Step:
    if generator.random() < 0.4:
        return Step("read", (), (b"GET", key), replies.value)
    token = value + b";"
    return Step("append", (token,), (b"APPEND", key, token), replies.integer)


def _batch(generator: random.Random, tag: bytes, value: bytes) -> Step:
    chance = generator.random()
    if chance < 0.4:
        return reading("batch", tag.decode())
    if chance < 0.8:
        pairs = tuple((part, value) for part in PARTS)
        words = [word for part in PARTS for word in (_part_key(tag, part), value)]
        return Step("write_many", (pairs,), (b"MSET", *words), replies.ok)
    part = generator.choice(PARTS)
    key = _part_key(tag, part)
    if chance < 0.9:
        return Step("read", (part,), (b"GET", key), replies.value)
    return Step("write", (part, value), (b"SET", key, value), replies.ok)


def _part_key(tag: bytes, part: str) -> bytes:
    return b"{%s}%s" % (tag, part.encode())


def _queue(generator: random.Random, key: bytes, value: bytes) -> Step:
    chance = generator.random()
    if chance < 0.1:
        return reading("queue", key.decode())
    if chance < 0.55:
        return Step("push", (value,), (b"RPUSH", key, value), replies.length)
    return Step("pop", (), (b"LPOP", key), replies.value)


def _pool(generator: random.Random, key: bytes, value: bytes) -> Step:
    """Put a value, or wait for one: more often, so that there are clients that wait."""
    if generator.random() < 0.4:
        end = generator.choice((b"LPUSH", b"RPUSH"))
        return Step("put", (POOL_PART, value), (end, key, value), replies.length)
    seconds = generator.choice(WAITS_SECONDS)
    return Step("take", (), (b"BLPOP", key, b"%.3f" % seconds), replies.taken)


def _set(generator: random.Random, key: bytes, value: bytes) -> Step:
    chance = generator.random()
    if chance < 0.1:
        return reading("set", key.decode())
    if chance < 0.2:
        return Step("draw_member", (), (b"SPOP", key), replies.value)
    kind, command = generator.choice(
        (("add_member", b"SADD"), ("remove_member", b"SREM"), ("has_member", b"SISMEMBER"))
    )
    member = generator.choice(PARTS).encode()
    return Step(kind, (member,), (command, key, member), replies.was_there)


def _hash(generator: random.Random, key: bytes, value: bytes) -> Step:
    if generator.random() < 0.3:
        return reading("hash", key.decode())
    delta = generator.randint(1, 9)
    return Step("add", (delta,), (b"HINCRBY", key, FIELD, b"%d" % delta), replies.integer)


# ---- objects whose keys are in several groups, and change in transactions ------------------------


def _together(
    kind: str,
    arguments: tuple[Any, ...],
    commands: Iterable[Words],
    result_of: Callable[[Any], Any],
) -> Step:
    """Return an operation that is a transaction; `result_of` gets the replies of its commands."""
    return Step(kind, arguments, EXEC, result_of, ((b"MULTI",), *commands))


def _spread(generator: random.Random, name: bytes, value: bytes) -> Step:
    """Write or read all keys, like a batch."""
    chance = generator.random()
    keys, parts = keys_of("spread", name.decode()), _parts_of(name.decode())
    count = b"%d" % len(keys)
    if chance < 0.1:
        script = (b"EVAL", READ_ALL, count, *keys)
        return Step("read_many", (parts,), script, replies.so_many_values(len(keys)))
    if chance < 0.4:
        return reading("spread", name.decode())
    if chance < 0.9:
        first, *others = keys
        commands: list[Words] = [(b"SET", key, value) for key in keys]
        if chance < 0.5:
            commands = [(b"MSET", *[word for key in keys for word in (key, value)])]
        elif chance < 0.65:
            commands = [commands[0], *[(b"COPY", first, key, b"REPLACE") for key in others]]
        pairs = tuple((part, value) for part in parts)
        if chance > 0.8:
            script = (b"EVAL", SET_ALL, count, *keys, value)
            return Step("write_many", (pairs,), script, replies.all_done)
        return _together("write_many", (pairs,), commands, replies.all_done)
    place = generator.randrange(len(parts))
    if chance < 0.95:
        return Step("read", (parts[place],), (b"GET", keys[place]), replies.value)
    return Step("write", (parts[place], value), (b"SET", keys[place], value), replies.ok)


def _json_spread(generator: random.Random, name: bytes, value: bytes) -> Step:
    """Write or read documents in all keys: directly, in a transaction or in a script."""
    keys, parts = keys_of("json_spread", name.decode()), _parts_of(name.decode())
    text = b'{"value":"%b"}' % value
    write = (b"JSON.MSET", *[word for key in keys for word in (key, b"$", text)])
    step, chance = reading("json_spread", name.decode()), generator.random()
    if chance < 0.1:  # a write whose last triple fails leaves only the read
        failing = (*write, name + b".absent", b"$.value", b"1")
        return _together(
            step.kind, step.arguments, [failing, step.words], replies.last(step.result_of)
        )
    if chance < 0.6:
        step = Step("write_many", (tuple((part, text) for part in parts),), write, replies.ok)
    chance = generator.random()
    if chance < 0.2:
        declared = keys[: generator.randint(0, len(keys))]
        script = (b"EVAL", RUN_UNDECLARED, b"%d" % len(declared), *declared)
        return step._replace(words=(*script, *step.words))
    if chance < 0.4:
        return _together(step.kind, step.arguments, [step.words], replies.last(step.result_of))
    return step


def _overlap(generator: random.Random, name: bytes, value: bytes) -> Step:
    """Write or read the only member that all sets have. The last is too large to travel whole."""
    if generator.random() < 0.6:
        return reading("overlap", name.decode())
    first, *others = keys_of("overlap", name.decode())
    commands: list[Words] = [(b"SADD", others[-1], *FILLERS)]
    commands += [(b"SDIFFSTORE", key, key, first) for key in others]
    commands += [(b"DEL", first), *[(b"SADD", key, value) for key in (first, *others)]]
    return _together("write", (value,), commands, replies.all_counts)


def _mirror(generator: random.Random, name: bytes, value: bytes) -> Step:
    """Append to all keys: they are always equal."""
    chance = generator.random()
    keys = keys_of("mirror", name.decode())
    if chance < 0.2:
        return reading("mirror", name.decode())
    if chance < 0.4:
        return Step("read", (), (b"GET", generator.choice(keys)), replies.value)
    token = value + b";"
    commands = [(b"APPEND", key, token) for key in keys]
    return _together("append", (token,), commands, replies.same(replies.integer))


def _ledger(generator: random.Random, name: bytes, value: bytes) -> Step:
    """Transfer from one account to another, and count that: the sum is always 0."""
    if generator.random() < 0.3:
        return reading("ledger", name.decode())
    *accounts, count = keys_of("ledger", name.decode())
    payer, payee = generator.sample(accounts, 2)
    amount = b"%d" % generator.randint(1, 9)
    commands = [(b"DECRBY", payer, amount), (b"INCRBY", payee, amount), (b"INCR", count)]
    return _together("add", (1,), commands, replies.last_integer)


def _tally(generator: random.Random, name: bytes, value: bytes) -> Step:
    """Count by hand, while the keys are watched: they are always equal."""
    chance = generator.random()
    keys = keys_of("tally", name.decode())
    if chance < 0.2:
        return reading("tally", name.decode())
    if chance < 0.4:
        return Step("read", (), (b"GET", generator.choice(keys)), replies.counter_value)

    def set_next(reply: Any) -> tuple[Words, ...]:
        following = b"%d" % ((replies.counter_value(reply) or 0) + 1)
        return (b"MULTI",), *[(b"SET", key, following) for key in keys], (b"GET", keys[0]), EXEC

    look = (b"GET", generator.choice(keys))
    return Step("add", (1,), look, replies.last_counter_value, ((b"WATCH", *keys),), set_next)


def _sum(sort: str, generator: random.Random, name: bytes, value: bytes) -> Step:
    """Count in the sum of all keys, mostly by scripts that declare only some of them.

    A script writes one or two keys and only reads the others. It returns a wrong sum if it saw a
    stale value, or if a group that it only read lost its locks.
    """
    keys = keys_of(sort, name.decode())
    generator.shuffle(keys)
    count = generator.randint(0, len(keys))
    declared = (b"%d" % count, *keys[:count])
    delta, choice = generator.randint(1, 9), generator.random()
    if choice < 0.2:
        command = generator.choice((b"EVAL", b"EVAL_RO"))
        return Step("read", (), (command, READ_SUM, *declared, *keys), replies.total)
    if choice < 0.35:
        commands = [(b"INCRBY", keys[0], b"%d" % delta), (b"MGET", *keys)]
        return _together("add", (delta,), commands, replies.last_total)
    moved = generator.choice((b"0", b"1000"))
    script = (b"EVAL", ADD_TO_SUM, *declared, b"%d" % delta, moved, *keys)
    if choice < 0.5:
        return _together("add", (delta + 1,), [(b"INCR", keys[0]), script], replies.last_total)
    return Step("add", (delta,), script, replies.total)


def _lease(sort: str, generator: random.Random, key: bytes, value: bytes) -> Step:
    """Use a key or hash field with a short TTL: directly, in a script, or in a transaction."""
    ttl, field = b"%d" % generator.choice(LEASE_MILLISECONDS), (b"FIELDS", b"1", FIELD)
    others = [b"%s.%s" % (key, part.encode()) for part in generator.sample(SPREAD_PARTS, 2)]
    kind = generator.choices(("read_holder", "acquire", "renew", "persist"), (1, 4, 3, 4))[0]
    commands: dict[str, Words] = {
        "acquire": (b"SET", key, value, b"NX", b"PX", ttl),
        "renew": (b"PEXPIRE", key, ttl),
        "persist": (b"GETEX", key, b"PERSIST"),
    }
    if sort == "lease_field":
        commands = {
            "acquire": (b"HSETEX", key, b"FNX", b"PX", ttl, *field, value),
            "renew": (b"HGETEX", key, b"PX", ttl, *field),
            "persist": (b"HGETEX", key, b"PERSIST", *field),
        }
    step = reading(sort, key.decode())
    if kind in commands:
        step = Step(kind, (value,) if kind == "acquire" else (), commands[kind], replies.succeeded)
    chance = generator.random()
    if chance < 0.15:
        declared = generator.sample([key, *others], generator.randint(1, 2))
        script = (b"EVAL" if step.is_write else b"EVAL_RO", RUN_UNDECLARED, b"%d" % len(declared))
        return step._replace(words=(*script, *declared, *step.words))
    if chance < 0.2:
        both = [(b"GET", others[0]), step.words]
        return _together(kind, step.arguments, both, replies.last(step.result_of))
    return step


def _read_together(sort: str, name: str) -> Step:
    """Return the transaction that reads a whole object."""
    commands = [(b"GET", key) for key in keys_of(sort, name)]
    if sort == "spread":
        parts = _parts_of(name)
        return _together("read_many", (parts,), commands, replies.so_many_values(len(parts)))
    result_of = {
        "mirror": replies.same(replies.value),
        "ledger": replies.balanced,
        "sum": replies.total,
        "tagged_sum": replies.total,
        "tally": replies.same(replies.counter_value),
    }[sort]
    return _together("read", (), commands, result_of)


SORTS: dict[str, Callable[[random.Random, bytes, bytes], Step]] = {
    "register": _register,
    "exchange": _exchange,
    "counter": _counter,
    "append": _append,
    "batch": _batch,
    "queue": _queue,
    "pool": _pool,
    "set": _set,
    "hash": _hash,
    "spread": _spread,
    "json_spread": _json_spread,
    "overlap": _overlap,
    "mirror": _mirror,
    "ledger": _ledger,
    "tally": _tally,
    "sum": partial(_sum, "sum"),
    "tagged_sum": partial(_sum, "tagged_sum"),
    "lease": partial(_lease, "lease"),
    "lease_field": partial(_lease, "lease_field"),
}
LEASES = ("lease", "lease_field")
"""Objects that expire, so that two copies or two final reads may differ."""
SUMS = ("sum", "tagged_sum")
"""Objects for scripts: with keys in any groups, and with keys under one hash tag."""
OF_SEVERAL_GROUPS = ("spread", "json_spread", "mirror", "ledger", "tally", "overlap")
CROSS_GROUP = (*OF_SEVERAL_GROUPS, "sum")


def _parts_of(name: str) -> tuple[str, ...]:
    """Return the parts of an object of several groups: three, unless its name ends with `-of-N`."""
    return SPREAD_PARTS[: int(name.partition("-of-")[2] or len(PARTS))]


def keys_of(sort: str, name: str) -> list[bytes]:
    """Return the keys that an object consists of."""
    encoded = name.encode()
    if sort in CROSS_GROUP:
        parts = (*_parts_of(name), COUNT) if sort == "ledger" else _parts_of(name)
        return [b"%s.%s" % (encoded, part.encode()) for part in parts]
    if sort in ("batch", "tagged_sum"):
        return [_part_key(encoded, part) for part in PARTS]
    return [encoded]


def reading(sort: str, name: str) -> Step:
    """Return the operation that reads a whole object."""
    keys = keys_of(sort, name)
    if sort == "json_spread":
        read = (b"JSON.MGET", *keys, b".")
        return Step("read_many", (_parts_of(name),), read, replies.so_many_values(len(keys)))
    if sort == "overlap":
        return Step("read", (), (b"SINTER", *keys), replies.only_member)
    if sort in (*OF_SEVERAL_GROUPS, *SUMS):
        return _read_together(sort, name)
    if sort == "batch":
        return Step("read_many", (PARTS,), (b"MGET", *keys), replies.so_many_values(len(keys)))
    if sort == "queue":
        return Step("read_all", (), (b"LRANGE", *keys, b"0", b"-1"), replies.values)
    if sort == "pool":
        return Step("read_part", (POOL_PART,), (b"LRANGE", *keys, b"0", b"-1"), replies.values)
    if sort == "set":
        return Step("read_all", (), (b"SMEMBERS", *keys), replies.members)
    if sort == "hash":
        return Step("read", (), (b"HGET", *keys, FIELD), replies.counter_value)
    if sort in LEASES:
        words = (b"GET", *keys) if sort == "lease" else (b"HGET", *keys, FIELD)
        return Step("read_holder", (), words, replies.value)
    result_of = replies.counter_value if sort == "counter" else replies.value
    return Step("read", (), (b"GET", *keys), result_of)


# ---- teams ---------------------------------------------------------------------------------------


@dataclass(slots=True)
class Object:
    """A unit of the history, with its operation counts."""

    sort: str
    name: str
    database: int = 0
    operations: int = 0
    unknown_writes: int = 0

    @property
    def is_used_up(self) -> bool:
        """Whether a checker would have too much to do with more operations."""
        return self.operations >= OPERATIONS_MAX or self.unknown_writes >= UNKNOWN_WRITES_MAX


class Team:
    """The objects of some clients: no more than TEAM_CLIENTS ever work on one of them at once."""

    def __init__(
        self,
        number: int,
        generator: random.Random,
        sorts: Iterable[str] = tuple(SORTS),
        at_a_time: int = OBJECTS_AT_A_TIME,
    ) -> None:
        self.objects: list[Object] = []
        """All there have been."""
        self.database = number % DATABASES
        self._number = number
        self._generator = generator
        self._sorts = list(sorts)
        self._current = [self._new_object() for _ in range(at_a_time)]
        self._values = 0
        self._only_reads = False

    def observers(self) -> Team:
        """Return a team that only reads the same objects, and so never waits for a commit."""
        team = copy.copy(self)
        team._only_reads = True
        return team

    def next_step(self) -> tuple[Object, Step]:
        """Return an operation to run, with a value that nobody else writes."""
        place = self._generator.randrange(len(self._current))
        chosen = self._current[place]
        if chosen.is_used_up:
            chosen = self._current[place] = self._new_object()
        chosen.operations += 1
        if self._only_reads and chosen.sort == "spread":
            pairs = zip(_parts_of(chosen.name), keys_of("spread", chosen.name), strict=True)
            part, key = self._generator.choice([*pairs])
            return chosen, Step("read", (part,), (b"GET", key), replies.value)
        if self._only_reads:
            return chosen, reading(chosen.sort, chosen.name)
        self._values += 1
        value = b"%d.%d" % (self._number, self._values)
        return chosen, SORTS[chosen.sort](self._generator, chosen.name.encode(), value)

    def _new_object(self) -> Object:
        count = len(self.objects)
        # Each team begins where the one before has ended, so that all sorts are there at once.
        sort = self._sorts[(count + self._number * OBJECTS_AT_A_TIME) % len(self._sorts)]
        name = f"{sort}-{self._number}-{count}"
        if sort in OF_SEVERAL_GROUPS:
            name += f"-of-{self._generator.randint(2, len(SPREAD_PARTS))}"
        new = Object(sort, name, self.database)
        self.objects.append(new)
        return new
