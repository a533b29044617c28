"""Random commands on HyperLogLogs."""

from hypothesis import strategies as st

from rafter_kv.data.values.registers import EMPTY, raised

KEY = st.sampled_from([b"a", b"a", b"b", b"c", b"hash", b"text"])
ELEMENTS = st.builds(
    lambda first, count: [b"%d" % number for number in range(first, first + count)],
    st.integers(0, 3000),
    st.sampled_from([0, 1, 1, 5, 30, 30, 400, 2500]),
)
PLACES = st.lists(st.tuples(st.integers(0, 50), st.integers(1, 4)), max_size=60)


def all_of(parts: tuple[bytes, bytes, list[bytes]]) -> tuple[bytes, ...]:
    return parts[0], parts[1], *parts[2]


COMMAND = st.one_of(
    st.tuples(st.just(b"PFADD"), KEY, ELEMENTS).map(all_of),
    st.tuples(st.just(b"PFADD"), KEY, st.lists(st.binary(max_size=30), max_size=3)).map(all_of),
    # Registers side by side: their runs are split and joined.
    st.tuples(st.just(b"SET"), KEY, PLACES.map(lambda places: raised(EMPTY, places))),
    st.tuples(st.just(b"PFMERGE"), KEY, st.lists(KEY, max_size=3)).map(all_of),
    st.tuples(st.just(b"DEL"), KEY),
)
CORRUPT = [
    b"",
    b"HYLL",
    b"HYLL\x02" + bytes(20),
    b"HYLL\x00" + bytes(20),
    b"HYLL\x01" + bytes(11),
    EMPTY[:-1],
    EMPTY + b"\0",
    EMPTY[:-2] + b"\x7f\xfe",
]
