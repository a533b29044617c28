"""Random commands on strings, keys and deadlines."""

import time

from hypothesis import strategies as st

from rafter_kv.data.commands.arguments import (
    INTEGER_MAX,
    INTEGER_MIN,
)

# Relative expiries are multiples of 1000 s, absolute ones lie 500 s off them, so the moments at
# which the two sides run a command decide no comparison of deadlines.
START_SECONDS = int(time.time()) // 1000 * 1000 + 1500


def any_case(word: bytes) -> st.SearchStrategy[bytes]:
    return st.sampled_from([word, word.lower(), word.capitalize()])


def command(name: bytes, *arguments: st.SearchStrategy[bytes]) -> st.SearchStrategy[list[bytes]]:
    return st.tuples(*arguments).map(lambda rest: [name, *rest])


def joined(
    head: st.SearchStrategy[list[bytes]], tail: st.SearchStrategy[list[bytes]]
) -> st.SearchStrategy[list[bytes]]:
    return st.tuples(head, tail).map(lambda parts: parts[0] + parts[1])


ALL_KEYS = [b"a", b"b", b"{a}c", b""]
# Mostly one key, so that commands meet what others left.
KEYS = st.sampled_from([b"a", b"a", b"a", *ALL_KEYS])
NUMBERS = st.one_of(
    st.integers(-14, 14),
    st.sampled_from([INTEGER_MAX, INTEGER_MIN, INTEGER_MAX + 1, INTEGER_MAX - 1, INTEGER_MIN + 2]),
).map(lambda number: b"%d" % number)
FLOATS = st.one_of(
    st.floats(allow_nan=True).map(lambda number: repr(number).encode()),
    st.decimals(-1000, 1000, places=4).map(lambda number: str(number).encode()),
    st.sampled_from(
        [b"3.0e3", b"5.", b".5", b"0x1.8p1", b"inf", b"-Infinity", b"1e400", b"1e5000"]
    ),
    st.sampled_from(
        [b"1e-4960", b"+1", b" 1", b"1 ", b"0x", b"1e", b".", b"-0", b"1_0", b"1e4932"]
    ),
)
ODD_TEXTS = st.sampled_from(
    [b"", b"01", b"+1", b"-0", b" 1", b"1 ", b"1.0", b"x", b"\xff\x00", b"-"]
)
VALUES = st.one_of(NUMBERS, ODD_TEXTS, FLOATS, st.binary(max_size=12))
AMOUNTS = st.one_of(NUMBERS, ODD_TEXTS)

POSITIVE_RELATIVE = st.integers(1, 900).map(lambda number: b"%d" % (1000 * number))
POSITIVE_RELATIVE_MS = st.integers(1, 900).map(lambda number: b"%d" % (1_000_000 * number))
ABSOLUTE = st.integers(1, 900).map(lambda number: b"%d" % (START_SECONDS + 1000 * number))
ABSOLUTE_MS = st.integers(1, 900).map(lambda n: b"%d000" % (START_SECONDS + 1000 * n))
PAST = st.sampled_from([b"1", b"1000", b"1500000000"])
ODD_TIMES = st.sampled_from(
    [b"0", b"-1", b"x", b"", b"9223372036854775807", b"9223372036854775", b"-9223372036854775808"]
)


def expiry_option(name: bytes, *values: st.SearchStrategy[bytes]) -> st.SearchStrategy[list[bytes]]:
    return st.tuples(any_case(name), st.one_of(*values)).map(list)


EXPIRIES = st.one_of(
    expiry_option(b"EX", POSITIVE_RELATIVE, ODD_TIMES),
    expiry_option(b"PX", POSITIVE_RELATIVE_MS, ODD_TIMES),
    expiry_option(b"EXAT", ABSOLUTE, PAST, ODD_TIMES),
    expiry_option(b"PXAT", ABSOLUTE_MS, PAST, ODD_TIMES),
)
WORDS = st.sampled_from(
    [b"NX", b"XX", b"GET", b"KEEPTTL", b"PERSIST", b"EX", b"bogus", b"\xe9\r\n"]
)
SET_OPTIONS = st.lists(
    st.one_of(EXPIRIES, WORDS.flatmap(any_case).map(lambda word: [word])), max_size=3
).map(lambda options: [word for option in options for word in option])
CONDITIONS = st.lists(st.sampled_from([b"NX", b"xx", b"GT", b"lt", b"bogus"]), max_size=2)
NX_XX = st.lists(st.sampled_from([b"nx", b"XX"]), max_size=1)

FITTING_SET_OPTIONS = st.tuples(
    st.sampled_from([[], [b"NX"], [b"XX"]]),
    st.sampled_from([[], [b"GET"]]),
    st.one_of(st.just([]), EXPIRIES, st.just([b"KEEPTTL"])),
).map(lambda options: [word for option in options for word in option])

SETS = st.one_of(
    command(b"SET", KEYS, VALUES),
    joined(command(b"SET", KEYS, VALUES), FITTING_SET_OPTIONS),
    joined(command(b"SET", KEYS, VALUES), SET_OPTIONS),
    command(b"SETNX", KEYS, VALUES),
    command(b"SETEX", KEYS, st.one_of(POSITIVE_RELATIVE, ODD_TIMES), VALUES),
    command(b"PSETEX", KEYS, st.one_of(POSITIVE_RELATIVE_MS, ODD_TIMES), VALUES),
    command(b"GETSET", KEYS, VALUES),
    command(b"GETDEL", KEYS),
    joined(command(b"GETEX", KEYS), st.one_of(EXPIRIES, SET_OPTIONS)),
    joined(command(b"MSET", KEYS, VALUES), st.lists(VALUES, max_size=4)),
    joined(command(b"MSETNX", KEYS, VALUES), st.lists(VALUES, max_size=4)),
)
RANGES = st.one_of(
    command(b"APPEND", KEYS, VALUES),
    command(b"STRLEN", KEYS),
    command(b"GETRANGE", KEYS, AMOUNTS, AMOUNTS),
    command(b"SUBSTR", KEYS, NUMBERS, NUMBERS),
    command(b"SETRANGE", KEYS, AMOUNTS, VALUES),
)
COUNTERS = st.one_of(
    *(command(name, KEYS) for name in (b"INCR", b"DECR")),
    *(command(name, KEYS, AMOUNTS) for name in (b"INCRBY", b"DECRBY")),
    command(b"INCRBYFLOAT", KEYS, st.one_of(FLOATS, AMOUNTS)),
)
WHOLE_KEYS = st.one_of(
    joined(command(b"MGET", KEYS), st.lists(KEYS, max_size=3)),
    *(
        joined(command(name, KEYS), st.lists(KEYS, max_size=3))
        for name in (b"DEL", b"UNLINK", b"EXISTS", b"TOUCH")
    ),
    command(b"TYPE", KEYS),
    command(b"KEYS", st.sampled_from([b"*", b"?", b"[ab]", b"*c", b"", b"**"])),
    command(b"DBSIZE"),
    joined(
        command(b"FLUSHALL"), st.lists(st.sampled_from([b"ASYNC", b"sync", b"now"]), max_size=2)
    ),
    command(b"FLUSHDB"),
)
DEADLINES = st.one_of(
    joined(command(b"EXPIRE", KEYS, st.one_of(POSITIVE_RELATIVE, ODD_TIMES)), NX_XX),
    joined(command(b"PEXPIRE", KEYS, st.one_of(POSITIVE_RELATIVE_MS, ODD_TIMES)), NX_XX),
    joined(command(b"EXPIREAT", KEYS, st.one_of(ABSOLUTE, PAST, ODD_TIMES)), CONDITIONS),
    joined(command(b"PEXPIREAT", KEYS, st.one_of(ABSOLUTE_MS, PAST, ODD_TIMES)), CONDITIONS),
    *(command(name, KEYS) for name in (b"TTL", b"PTTL", b"EXPIRETIME", b"PEXPIRETIME")),
    command(b"PERSIST", KEYS),
)
FAMILIES = {
    "sets": SETS,
    "ranges": RANGES,
    "counters": COUNTERS,
    "keys": WHOLE_KEYS,
    "deadlines": DEADLINES,
}
ANYTHING = st.one_of(*FAMILIES.values())
