"""The notation of the rows, and the data that it stands for.

Commands are separated by semicolons, and `~` is a space within a word, as in `bench costs`.

- `{n}` is the size, and `{i}` the number of an operation in its round. `Call` has the others.
- `<names>` stands for the words that a function of WORDS returns for the size, and `<names,key>`
  passes it an argument.
- `hash k {n}` stands for the commands with which a function of FILLS creates a value.
"""

from __future__ import annotations

import json
import struct
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import lru_cache
from hashlib import sha1
from itertools import chain
from random import Random
from typing import NamedTuple
from uuid import uuid4

from bench.costs.data import words
from bench.costs.servers import Command

Words = Sequence[bytes | str | int]
_PAGE_MEMBERS = 500
_NAMES_MAX = 1_000_003
"""A prime, so that any stride visits that many different names."""
_cached = lru_cache(maxsize=256)


class Seed(NamedTuple):
    """What varies the names, scores and texts."""

    stride: int
    padding: str

    @classmethod
    def of(cls, number: int) -> Seed:
        """Return the usual data for 0, and else drawn ones."""
        if not number:
            return cls(7919, "")
        return cls(Random(number).randrange(1000, 999_000), "x" * Random(number).randrange(1, 12))


@_cached
def _blob(seed: Seed, size: int, length: str = "") -> list[bytes]:
    size = int(length or size)
    return [Random(size + seed.stride).randbytes(size)]


@_cached
def _names(seed: Seed, count: int, prefix: str = "member") -> list[str]:
    return [f"{prefix}:{seed.padding}{at * seed.stride % _NAMES_MAX:07}" for at in range(count)]


@_cached
def _pairs(seed: Seed, count: int, prefix: str = "member") -> list[str]:
    return [word for name in _names(seed, count, prefix) for word in (name, f"the value of {name}")]


@_cached
def _scored(seed: Seed, count: int) -> list[str]:
    """Scores are times in seconds, as queues and rate limiters have them."""
    return [word for name in _names(seed, count) for word in (f"1700{name[-6:]}.{name[-3:]}", name)]


@_cached
def _places(seed: Seed, count: int) -> list[str]:
    draw = Random(count).random
    places = ((f"{13 + draw():.6f}", f"{52 + draw():.6f}", name) for name in _names(seed, count))
    return [*chain.from_iterable(places)]


@_cached
def _document(seed: Seed, size: int) -> list[str]:
    """Return an object with an array of records of about 100 bytes."""
    records = [
        {
            "id": at, "name": f"user-{seed.padding}{at * seed.stride:09}", "score": at % 997 / 4,
            "active": at % 2 == 0, "tags": ["new", "paid"], "city": "Lisbon",
        }
        for at in range(max(1, size // 100))
    ]  # fmt: skip
    return [json.dumps({"visits": 0, "log": [], "records": records}, separators=(",", ":"))]


@_cached
def _prose(seed: Seed, size: int) -> list[str]:
    word = f"word{seed.padding[:3]}"
    pairs = (f"{word}{at * seed.stride % 1000}={at % 97}" for at in range(size // 10 + 1))
    return [" ".join(pairs)[:size]]


def _vector(seed: Seed, number: int) -> bytes:
    draw = Random(number + seed.stride).random
    return struct.pack("128f", *[draw() for _ in range(128)])


def _bits(_seed: Seed, count: int) -> Words:
    return [word for at in range(count) for word in ("SET", "u1", at * 7919 % _NAMES_MAX, "1")]


WORDS: dict[str, Callable[..., Words]] = {
    "blob": _blob,
    "reversed": lambda seed, size: [_blob(seed, size)[0][::-1]],
    "numbered": lambda seed, size, number: [number.encode() + _blob(seed, size)[0]],
    "names": _names,
    "pairs": _pairs,
    "scored": _scored,
    "places": _places,
    "ids": lambda _, count: [f"{at + 1}-1" for at in range(count)],
    "repeated": lambda _, count, word: [word] * count,
    "bits": _bits,
    "document": _document,
    "prose": _prose,
    "sentence": lambda seed, _: [_prose(seed, 200)[0][::-1]],
    "vector": lambda seed, _: [_vector(seed, -1)],
}


def _paged(head: Command, listed: Words, width: int = 1, skipped: str = "0") -> Iterator[Command]:
    step = _PAGE_MEMBERS * width
    starts = range(int(skipped) * width, len(listed), step)
    return ((*head, *listed[at : at + step]) for at in starts)


def _stream(_seed: Seed, key: str, count: int) -> Iterator[Command]:
    add = """for n = ARGV[1], ARGV[2] do
      redis.call('XADD', KEYS[1], n .. '-1', 'kind', 'click', 'page', '/item/' .. n)
    end"""
    yield from (
        ("EVAL", add, 1, key, at + 1, min(count, at + 2000)) for at in range(0, count, 2000)
    )
    yield "XGROUP", "CREATE", key, "g", 0


def _products(seed: Seed, index: str, count: int) -> Iterator[Command]:
    """Each document has a word of its own, and 20 of which few are frequent."""
    draw = Random(seed.stride)
    schema = "text TEXT brand TAG price NUMERIC SORTABLE"
    vectors = "vector VECTOR FLAT 6 TYPE FLOAT32 DIM 128 DISTANCE_METRIC COSINE"
    yield words(f"FT.CREATE {index} PREFIX 1 item: SCHEMA {schema} {vectors}")
    for at in range(count):
        text = " ".join([f"only{at}x", *[f"word{int(2000 ** draw.random())}" for _ in range(20)]])
        fields = "brand", f"brand{at % 20}", "price", draw.randrange(1000)
        yield "HSET", f"item:{at}", "text", text, *fields, "vector", _vector(seed, at)
    yield "FT.SEARCH", index, "word1"


def _records(seed: Seed, prefix: str, count: int) -> Iterator[Command]:
    """Any number of strings of 64 bytes, which compress to half."""
    draw = Random(seed.stride)
    for first in range(0, count, _PAGE_MEMBERS):
        numbers = range(first, min(count, first + _PAGE_MEMBERS))
        pairs = ((f"{prefix}:{seed.padding}{at}", draw.randbytes(32).hex()) for at in numbers)
        yield "MSET", *chain.from_iterable(pairs)


def _each(seed: Seed, prefix: str, count: int, name: str, *rest: str) -> Iterator[Command]:
    return ((name, key, *rest) for key in _names(seed, count, prefix))


FILLS: dict[str, Callable[..., Iterable[Command]]] = {
    "list": lambda seed, key, n: _paged(("RPUSH", key), _names(seed, n)),
    "numbers": lambda seed, key, n: _paged(("RPUSH", key), _scored(seed, n)[::2]),
    "hash": lambda seed, key, n: _paged(("HSET", key), _pairs(seed, n), 2),
    "set": lambda seed, key, n, skip="0": _paged(("SADD", key), _names(seed, n), 1, skip),
    "zset": lambda seed, key, n, skip="0": _paged(("ZADD", key), _scored(seed, n), 2, skip),
    "places": lambda seed, key, n: _paged(("GEOADD", key), _places(seed, n), 3),
    "sketch": lambda seed, key, n: _paged(("PFADD", key), _names(seed, n, key)),
    "filter": lambda seed, key, n: _paged(("BF.MADD", key), _names(seed, n)[::2]),
    "keys": lambda seed, prefix, n: _paged(("MSET",), _pairs(seed, n, prefix), 2),
    "stream": _stream,
    "products": _products,
    "records": _records,
    "each": _each,
}
"""Their arguments are a key or a prefix, and a count. `set` and `zset` can skip the first members,
and `each key 9 SET 1` is `SET name 1` for nine names."""


@dataclass
class Call:
    """The values in braces, for one operation."""

    seed: Seed
    n: int
    i: int = 0
    script: str = ""

    def __getitem__(self, name: str) -> object:
        """`{n*3//2}` multiplies and divides the size. Other names are attributes."""
        if not name.startswith("n*"):
            return getattr(self, name)
        factor, _, divisor = name[2:].partition("//")
        return self.n * int(factor) // int(divisor or 1)

    @property
    def last(self) -> int:
        """The highest position."""
        return self.n - 1

    @property
    def any(self) -> int:
        """A position, scattered over the operations."""
        return (self.i + 1) * 104_729 % self.n

    @property
    def member(self) -> str:
        return _names(self.seed, self.n)[self.any]

    @property
    def middle_member(self) -> str:
        return _names(self.seed, self.n)[self.n // 2]

    @property
    def last_member(self) -> str:
        return _names(self.seed, self.n)[-1]

    @property
    def score(self) -> str:
        return _scored(self.seed, self.n)[2 * self.any]

    @property
    def record(self) -> str:
        """The path of a record in `<document>`."""
        return f"$.records[{Call(self.seed, max(1, self.n // 100), self.i).any}]"

    @property
    def unique(self) -> str:
        """A word that no other operation has, not even in another round."""
        return uuid4().hex[:12]

    @property
    def sha(self) -> str:
        return sha1(self.script.encode(), usedforsecurity=False).hexdigest()

    def commands(self, text: str) -> Iterator[Command]:
        """Yield the commands that a text stands for."""
        for line in filter(None, text.format_map(self).split("; ")):
            name, *rest = line.split()
            if name in FILLS:
                yield from FILLS[name](self.seed, rest[0], int(rest[1]), *rest[2:])
            else:
                yield [*chain.from_iterable(map(self._expanded, words(line)))]

    def _expanded(self, word: bytes) -> Words:
        if not word.startswith(b"<"):
            return [word]
        name, *arguments = word[1:-1].decode().split(",")
        return WORDS[name](self.seed, self.n, *arguments)
