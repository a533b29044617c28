"""Simulated client operations on lists, sets, hashes, JSON documents and Bloom filters.

Further commands of all types have unchecked replies. They exercise the comparison of replicas and
snapshots.
"""

from __future__ import annotations

import random
from collections.abc import Callable

from tests.sim.intents import FILTER_ITEMS, Intent

MEMBERS = (b"a", b"b", b"c", b"d")
ELEMENTS_MAX = 12


def queue_step(draw: random.Random, key: str, name: bytes, value: bytes) -> Intent:
    luck = draw.random()
    if luck < 0.1:
        return read_queue(key, name)
    if luck < 0.5:
        return Intent(key, "push", (value,), (b"RPUSH", name, value))
    return Intent(key, "pop", (), (b"LPOP", name))


def read_queue(key: str, name: bytes) -> Intent:
    return Intent(key, "read_all", (), (b"LRANGE", name, b"0", b"-1"))


def set_step(draw: random.Random, key: str, name: bytes, _value: bytes) -> Intent:
    luck = draw.random()
    if luck < 0.1:
        return read_set(key, name)
    if luck < 0.2:
        return Intent(key, "draw_member", (), (b"SPOP", name))
    kind, command = draw.choice(
        (("add_member", b"SADD"), ("remove_member", b"SREM"), ("has_member", b"SISMEMBER"))
    )
    member = draw.choice(MEMBERS)
    return Intent(key, kind, (member,), (command, name, member))


def read_set(key: str, name: bytes) -> Intent:
    return Intent(key, "read_all", (), (b"SMEMBERS", name))


def hash_step(draw: random.Random, key: str, name: bytes, _value: bytes) -> Intent:
    """Count in a field of a hash; the field has the name of the history's key."""
    if draw.random() < 0.3:
        return read_hash(key, name)
    delta = draw.randint(1, 9)
    command = (b"HINCRBY", name, key.encode(), b"%d" % delta)
    return Intent(key, "add", (delta,), command)


def read_hash(key: str, name: bytes) -> Intent:
    return Intent(key, "read", (), (b"HGET", name, key.encode()))


def document_step(draw: random.Random, key: str, name: bytes, value: bytes) -> Intent:
    """Use a document as a register."""
    luck, text = draw.random(), b'{"value":"%b"}' % value
    if luck < 0.4:
        return read_document(key, name)
    if luck < 0.8:
        command = draw.choice((b"JSON.SET", b"JSON.MSET", b"JSON.MERGE"))
        return Intent(key, "write", (text,), (command, name, b"$", text))
    if luck < 0.9:
        return Intent(key, "set_if_absent", (text,), (b"JSON.SET", name, b"$", text, b"NX"))
    return Intent(key, "delete", (), (b"JSON.DEL", name))


def read_document(key: str, name: bytes) -> Intent:
    return Intent(key, "read", (), (b"JSON.GET", name))


def filter_step(draw: random.Random, key: str, name: bytes, _value: bytes) -> Intent:
    """Use a filter as a set that only grows: at this error rate, its items do not collide.

    With its second layer, it outgrows its packed form and its first block.
    """
    luck, item = draw.random(), draw.choice(FILTER_ITEMS)
    if luck < 0.2:
        return read_filter(key, name)
    if luck < 0.4:
        return Intent(key, "has_member", (item,), (b"BF.EXISTS", name, item))
    sizes = b"CAPACITY 3 ERROR 1e-12 EXPANSION 400"
    return Intent(key, "add_member", (item,), (b"BF.INSERT", name, *sizes.split(), b"ITEMS", item))


def read_filter(key: str, name: bytes) -> Intent:
    return Intent(key, "read_all", (), (b"BF.MEXISTS", name, *FILTER_ITEMS))


# ---- commands whose answers nobody judges --------------------------------------------------------


def _values(draw: random.Random, value: bytes) -> list[bytes]:
    return [b"%s.%d" % (value, number) for number in range(draw.randint(1, ELEMENTS_MAX))]


def _scored(draw: random.Random, value: bytes) -> list[bytes]:
    return [word for each in _values(draw, value) for word in (b"%d" % draw.randint(0, 99), each)]


_DOCUMENT = b'{"n":1,"x":0.1,"on":true,"text":"","list":[],"inner":{"n":2,"list":[3]}}'
_DOCUMENT_CHANGES = (
    b"JSON.NUMINCRBY $..n 3", b"JSON.NUMMULTBY $.x 1.1", b"JSON.TOGGLE $.on",
    b'JSON.STRAPPEND $.text "ab"', b"JSON.ARRAPPEND $..list 1.5 {}", b"JSON.ARRPOP $..list",
    b"JSON.ARRINSERT $..list 0 null", b"JSON.ARRTRIM $..list 1 9", b"JSON.CLEAR $.inner.*",
    b"JSON.DEL $.list[?(@>1)]", b'JSON.MERGE $.inner {"n":null,"m":1e-7}', b"JSON.SET $.inner.n 0",
)  # fmt: skip


def document_script(draw: random.Random, tag: bytes) -> Intent:
    """Change a document by a path, in a script that first creates it if necessary."""
    name, *arguments = draw.choice(_DOCUMENT_CHANGES).split()
    source = (
        b"redis.call('JSON.SET', KEYS[1], '$', ARGV[1], 'NX') "
        b"return redis.call(ARGV[2], KEYS[1], unpack(ARGV, 3))"
    )
    return Intent(
        "", None, (), (b"EVAL", source, b"1", b"{%b}j" % tag, _DOCUMENT, name, *arguments)
    )


UNJUDGED: tuple[Callable[[random.Random, bytes, bytes], list[bytes]], ...] = (
    lambda draw, tag, value: [b"RPUSH", tag + b"l", *_values(draw, value)],
    lambda draw, tag, value: [b"LINSERT", tag + b"l", b"BEFORE", value, value],
    lambda draw, tag, value: [b"LMOVE", tag + b"l", tag + b"m", b"LEFT", b"RIGHT"],
    lambda draw, tag, value: [b"LTRIM", tag + b"l", b"%d" % draw.randint(0, 9), b"50"],
    lambda draw, tag, value: [b"SADD", tag + b"s", *_values(draw, value)],
    lambda draw, tag, value: [b"SPOP", tag + b"s", b"%d" % draw.randint(1, ELEMENTS_MAX)],
    lambda draw, tag, value: [b"SPOP", tag + b"s"],
    lambda draw, tag, value: [b"SUNIONSTORE", tag + b"t", tag + b"s", tag + b"t"],
    lambda draw, tag, value: [b"HSET", tag + b"h", *_scored(draw, value)],
    lambda draw, tag, value: [b"HDEL", tag + b"h", b"%d" % draw.randint(0, 99)],
    lambda draw, tag, value: [b"HRANDFIELD", tag + b"h", b"3"],
    lambda draw, tag, value: [b"ZADD", tag + b"z", *_scored(draw, value)],
    lambda draw, tag, value: [b"ZPOPMIN", tag + b"z", b"%d" % draw.randint(1, ELEMENTS_MAX)],
    lambda draw, tag, value: [b"ZINCRBY", tag + b"z", b"0.1", draw.choice(MEMBERS)],
    lambda draw, tag, value: [b"XADD", tag + b"x", b"MAXLEN", b"20", b"*", b"field", value],
    lambda draw, tag, value: [b"SETBIT", tag + b"b", b"%d" % draw.randint(0, 999), b"1"],
    lambda draw, tag, value: [b"PFADD", tag + b"p", value],
    lambda draw, tag, value: [b"JSON.MERGE", tag + b"j", b"$", _DOCUMENT],
    lambda draw, tag, value: [b"JSON.DEL", tag + b"j", b"$..list[%d]" % draw.randint(-1, 1)],
    lambda draw, tag, value: [b"COPY", tag + draw.choice(b"lshzxj").to_bytes(), tag + b"c",
                              b"REPLACE"],
    lambda draw, tag, value: [b"PEXPIRE", tag + b"c", b"%d" % draw.randint(1, 2000)],
    lambda draw, tag, value: [b"DEL", tag + draw.choice(b"lmsthzxjc").to_bytes()],
)  # fmt: skip
"""Each makes a command of a tag in braces and a value that nobody else writes."""


def unjudged_step(draw: random.Random, tag: bytes, value: bytes, databases: int) -> Intent:
    """Draw a command of any type whose answer nobody judges; some copy to other databases."""
    command = draw.choice(UNJUDGED)(draw, b"{" + tag + b"}", value)
    if command[0] == b"COPY" and databases > 1:
        command += [b"DB", b"%d" % draw.randrange(databases)]
    return Intent("", None, (), tuple(command))
