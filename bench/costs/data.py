"""The values that commands are measured on, and the placeholders that refer to them."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from random import Random

Command = list[bytes]
_STRIDE = 7919
"""A prime: its multiples visit all members, or all keys, in a scattered order."""
_MEMBERS_PER_COMMAND = 500


def words(line: str) -> Command:
    """Split a command. `~` stands for a space within a word, and `^` for a line break."""
    return [word.replace("~", " ").replace("^", "\n").encode() for word in line.split()]


def _members(head: str, member: str, size: int) -> Iterator[str]:
    numbers = Random(size).sample(range(size), size) if head != "RPUSH {k}" else range(size)
    for begin in range(0, size, _MEMBERS_PER_COMMAND):
        page = numbers[begin : begin + _MEMBERS_PER_COMMAND]
        listed = " ".join(member.format(**_member(number, size)) for number in page)
        yield f"{head.replace('{count}', str(len(page)))} {listed}"


def _member(number: int, size: int) -> dict[str, object]:
    side = int(size**0.5) + 1  # places are a grid with cells of about 1 km
    place = f"{10 + number % side / 70:.5f} {50 + number // side / 110:.5f}"
    return {"n": number, "m": f"member:{number:06}", "place": place}


def _stream(size: int, has_group: bool = True) -> Iterator[str]:
    yield from (f"XADD {{k}} {number + 1}-1 type view page {number}" for number in range(size))
    if has_group:
        yield "XGROUP CREATE {k} group 0"
        yield "XREADGROUP GROUP group reader STREAMS {k} >"


def _document(size: int) -> Iterator[str]:
    fields = ",".join(f'"member:{number:06}":{number}' for number in range(size))
    yield f'JSON.SET {{k}} $ {{{fields},"on":true,"text":"a","list":[1,2,3]}}'


def _indexed(size: int) -> Iterator[str]:
    yield "FT.CREATE index PREFIX 1 doc: SCHEMA owner TAG color TAG price NUMERIC"
    yield "FT.INFO index"  # waits for the search libraries
    yield "SET {k} 1"
    yield from (f"HSET doc:{n} owner {n} color {n % 4} price {n}" for n in range(size))


KINDS: dict[str, Callable[[int], Iterator[str]]] = {
    "string": lambda size: iter([f"SET {{k}} {'abcdefghij' * size}"]),
    "word": lambda _: iter(["SET {k} 1000"]),
    "hyperloglog": lambda size: _members("PFADD {k}", "{m}", size),
    "hash": lambda size: _members("HSET {k}", "{m} {n}", size),
    "expiring hash": lambda size: _members("HSETEX {k} EX 90000 FIELDS {count}", "{m} {n}", size),
    "list": lambda size: _members("RPUSH {k}", "{m}", size),
    "set": lambda size: _members("SADD {k}", "{m}", size),
    "set of integers": lambda size: _members("SADD {k}", "100{n}", size),
    "sorted set": lambda size: _members("ZADD {k}", "{n} {m}", size),
    "index": lambda size: _members("ZADD {k}", "0 {m}", size),
    "places": lambda size: _members("GEOADD {k}", "{place} {m}", size),
    "stream": _stream,
    "moving stream": _stream,
    "capped stream": lambda size: _stream(size, has_group=False),
    "document": _document,
    "filter": lambda size: _members(f"BF.INSERT {{k}} CAPACITY {2 * size} ITEMS", "{m}", size),
    "search index": _indexed,
    "keys": lambda size: _members("MSET", "{m} {n}", size),
    "server": lambda _: iter([]),
}
"""The commands that create the value `{k}` of a size: its members, or tens of bytes."""
SIZELESS = ("word", "server")
KEYLESS = ("keys", "server")
ONLY_IN_RAFTER = ("document", "filter", "search index")
"""The Redis of `make servers` has no modules."""


class Placeholders:
    """The values of the placeholders in a sample, for one call after the other.

    `k` is a key and `o` another. `m` is a member, `n` its number or score, `place` its position and
    `id` its stream ID; `m9` and `n9` are nine further. `u` is unique. In a moving stream, `new` is
    the next ID, and `old` a scattered one that is still there.
    """

    def __init__(self, size: int, key_count: int) -> None:
        self._size = size
        self._key_count = key_count
        self._calls = 0
        self._turns = [0] * key_count

    def next(self, is_scattered: bool) -> dict[str, object]:
        """Return the values for a call on the first key, or on any."""
        self._calls += 1
        size, key = self._size, self._calls * _STRIDE % self._key_count if is_scattered else 0
        turn = self._turns[key]
        self._turns[key] += 1
        number = (turn + key) * _STRIDE % size
        return {
            **_member(number, size),
            "k": f"key:{key}",
            "o": f"key:{(key + 1) % self._key_count}",
            "id": f"{number + 1}-1",
            "m9": f"member:{number + 9:06}",
            "n9": number + 9,
            "u": self._calls,
            "size": size,
            "new": f"{size + turn + 1}-1",
            "old": f"{turn - turn % size + number + 1}-1",
        }
