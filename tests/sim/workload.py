"""What clients ask: few keys, unique values, every kind of operation that the checker knows."""

from __future__ import annotations

import random
from collections.abc import Callable

from rafter_kv.slots import group_by_slot, slot_of
from tests.sim import member_steps
from tests.sim.intents import Intent
from tests.sim.scripts import SCRIPTS_SHARE, as_script

OPERATIONS_PER_KEY_MAX = 200
KINDS = (
    "register", "register", "register", "counter", "list", "batch",
    "queue", "set", "hash", "document", "pool", "others",
)  # fmt: skip
"""So often is each drawn."""
FILTER_KINDS = ("filter", "filter", "filter", "register", "pool")
STEPS: dict[str, Callable[[random.Random, str, bytes, bytes], Intent]] = {
    "queue": member_steps.queue_step,
    "set": member_steps.set_step,
    "hash": member_steps.hash_step,
    "document": member_steps.document_step,
    "filter": member_steps.filter_step,
}
READS: dict[str, Callable[[str, bytes], Intent]] = {
    "queue": member_steps.read_queue,
    "set": member_steps.read_set,
    "hash": member_steps.read_hash,
    "document": member_steps.read_document,
    "filter": member_steps.read_filter,
}
KEY_CONCURRENCY = 16
READERS = 3
"""One in this many clients only reads, so no stuck write delays its requests."""
SUB_KEYS = (b"a", b"b", b"c")


class Workload:
    """Draws operations. Keys are left for new ones when they have had enough."""

    def __init__(
        self,
        draw: random.Random,
        groups: int,
        concurrency: int,
        kinds: tuple[str, ...] = KINDS,
        databases: int = 1,
        has_scripts: bool = False,
    ) -> None:
        """`concurrency` is how many operations may be under way at once."""
        self.moment = 0
        """When a client last asked or was answered, by the clock of the history."""
        self.keys_used: dict[str, str] = {}
        """The kind of model of each key that was used."""
        self.pools_used: set[tuple[int, bytes]] = set()
        """The databases and tags of the pools that were used."""
        self._draw = draw
        self._groups = groups
        self._kinds = kinds
        self._databases = databases
        self._has_scripts = has_scripts
        # The checker can tell quickly while few operations of a key are under way at once.
        self._keys_per_kind = 1 + concurrency // (len(kinds) * KEY_CONCURRENCY * groups)
        self._count = 0
        self._used: dict[str, int] = {}
        self._tags = self._tags_of_groups()

    def _tags_of_groups(self) -> dict[int, bytes]:
        """Return a hash tag for each group."""
        table = group_by_slot(self._groups)
        tags: dict[int, bytes] = {}
        number = 0
        while len(tags) < self._groups:
            tag = b"t%d" % number
            tags.setdefault(table[slot_of(b"{" + tag + b"}")], tag)
            number += 1
        return tags

    def is_reader(self, client: int) -> bool:
        """Whether a client only reads."""
        return client % READERS == READERS - 1

    def next(self, client: int, database: int = 0) -> Intent:
        """Draw one operation of a client whose connection has chosen this database."""
        intent, draw = self._next_command(client, database), self._draw
        if self._has_scripts and intent.kind is not None and draw.random() < SCRIPTS_SHARE:
            return as_script(draw, intent, draw.choice(self.tags))
        return intent

    def _next_command(self, client: int, database: int) -> Intent:
        self._count += 1
        draw = self._draw
        value = b"%d.%d" % (client, self._count)
        if draw.random() < 0.03:
            return Intent("", None, (), (b"ECHO", value))
        tag = self._tags[draw.randint(1, self._groups)]
        kind = draw.choice(self._kinds)
        if kind in ("pool", "others") and self.is_reader(client):
            kind = "queue"
        if kind == "others":
            if self._has_scripts and draw.random() < SCRIPTS_SHARE:
                return member_steps.document_script(draw, tag)
            return member_steps.unjudged_step(draw, tag, value, self._databases)
        if kind == "pool":
            return self._pool(tag, database, value)
        key = self._key(kind, tag, database)
        if self.is_reader(client):
            return self._read(key, kind, tag)
        if kind in STEPS:
            return STEPS[kind](draw, key, self._name(key, kind, tag), value)
        match kind:
            case "register":
                return self._register(key, tag, value)
            case "counter":
                return self._counter(key, tag)
            case "list":
                return self._list(key, tag, value)
        return self._batch(key, tag, value)

    def _key(self, kind: str, tag: bytes, database: int) -> str:
        """Return the present key of a kind in a group."""
        name = f"{kind}{tag.decode()}@{database}.{self._draw.randrange(self._keys_per_kind)}"
        used = self._used[name] = self._used.get(name, 0) + 1
        key = f"{name}.{used // OPERATIONS_PER_KEY_MAX}"
        self.keys_used[key] = kind
        return key

    def wire_key(self, key: str, tag: bytes) -> bytes:
        return b"{" + tag + b"}" + key.encode()

    def _name(self, key: str, kind: str, tag: bytes) -> bytes:
        """Return the key that the server knows: many counters lie in one hash."""
        return self.wire_key("hash" if kind == "hash" else key, tag)

    # ---- pools, which clients wait at ---------------------------------------------------------

    def pool_key(self, tag: bytes) -> bytes:
        return b"{" + tag + b"}pool"

    def _pool(self, tag: bytes, database: int, value: bytes) -> Intent:
        """Put a value into a pool, or take one: more often, so that clients wait there."""
        key = f"pool@{database}"
        self.pools_used.add((database, tag))
        if self._draw.random() < 0.4:
            return self.put(tag, database, value)
        return Intent(key, "take", (), (b"LPOP", self.pool_key(tag)))

    def put(self, tag: bytes, database: int, value: bytes = b"") -> Intent:
        """Put a value into a pool, by default one that nobody else writes."""
        self._count += not value
        value = value or b"put.%d" % self._count
        end = self._draw.choice((b"LPUSH", b"RPUSH"))
        self.pools_used.add((database, tag))
        command = (end, self.pool_key(tag), value)
        return Intent(f"pool@{database}", "put", (tag, value), command)

    def wait(self, database: int, tags: list[bytes], seconds: float) -> Intent:
        """Wait for a value of some pools, for ever if `seconds` is 0."""
        keys = [self.pool_key(tag) for tag in tags]
        return Intent(f"pool@{database}", "take", (), (b"BLPOP", *keys, b"%.3f" % seconds))

    @property
    def tags(self) -> list[bytes]:
        """The hash tag of each group."""
        return list(self._tags.values())

    def _register(self, key: str, tag: bytes, value: bytes) -> Intent:
        name = self.wire_key(key, tag)
        luck = self._draw.random()
        if luck < 0.45:
            return Intent(key, "read", (), (b"GET", name))
        if luck < 0.75:
            return Intent(key, "write", (value,), (b"SET", name, value))
        if luck < 0.85:
            return Intent(key, "get_and_set", (value,), (b"SET", name, value, b"GET"))
        if luck < 0.95:
            return Intent(key, "set_if_absent", (value,), (b"SET", name, value, b"NX"))
        return Intent(key, "delete", (), (b"DEL", name))

    def _counter(self, key: str, tag: bytes) -> Intent:
        name = self.wire_key(key, tag)
        if self._draw.random() < 0.3:
            return Intent(key, "read", (), (b"GET", name))
        delta = self._draw.randint(1, 9)
        return Intent(key, "add", (delta,), (b"INCRBY", name, b"%d" % delta))

    def _list(self, key: str, tag: bytes, value: bytes) -> Intent:
        name = self.wire_key(key, tag)
        if self._draw.random() < 0.4:
            return Intent(key, "read", (), (b"GET", name))
        token = value + b";"
        return Intent(key, "append", (token,), (b"APPEND", name, token))

    def _batch(self, key: str, tag: bytes, value: bytes) -> Intent:
        subs = self._draw.sample(SUB_KEYS, self._draw.randint(2, len(SUB_KEYS)))
        names = {sub: self.wire_key(key, tag) + sub for sub in subs}
        if self._draw.random() < 0.5:
            command = (b"MGET", *(names[sub] for sub in subs))
            return Intent(key, "read_many", (tuple(subs),), command)
        pairs = tuple((sub, value + sub) for sub in subs)
        flat = tuple(part for sub, text in pairs for part in (names[sub], text))
        return Intent(key, "write_many", (pairs,), (b"MSET", *flat))

    def readback(self, database: int = 0) -> list[Intent]:
        """Return a read of every key that was used in a database."""
        intents = []
        for key, kind in self.keys_used.items():
            tag, _, place = key[len(kind) :].partition("@")
            if int(place.partition(".")[0]) == database:
                intents.append(self._read(key, kind, tag.encode()))
        for each, pool in sorted(self.pools_used):
            if each == database:
                command = (b"LRANGE", self.pool_key(pool), b"0", b"-1")
                intents.append(Intent(f"pool@{database}", "read_part", (pool,), command))
        return intents

    def _read(self, key: str, kind: str, tag: bytes) -> Intent:
        """Return a read of a whole key."""
        name = self._name(key, kind, tag)
        if kind in READS:
            return READS[kind](key, name)
        if kind == "batch":
            command = (b"MGET", *(name + sub for sub in SUB_KEYS))
            return Intent(key, "read_many", (SUB_KEYS,), command)
        return Intent(key, "read", (), (b"GET", name))

    def probes(self) -> list[Intent]:
        """Return a write to every group, for the question whether it can commit."""
        self._count += 1
        value = b"probe %d" % self._count
        return [
            Intent(self.probe_key(tag), "write", (value,), (b"SET", b"{" + tag + b"}probe", value))
            for tag in self.tags
        ]

    def probe_key(self, tag: bytes) -> str:
        """Return the key of the probe with a hash tag."""
        return f"probe{tag.decode()}.0"

    def group_of(self, intent: Intent) -> int:
        """Return the group of an operation's key, as long as no slots have moved."""
        tag = intent.command[1][1:].partition(b"}")[0]
        return next(group for group, each in self._tags.items() if each == tag)
