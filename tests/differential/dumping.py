"""Random commands that restore values."""

from hypothesis import strategies as st

from rafter_kv.data.rdb.payload import dump
from rafter_kv.data.rdb.values import HashData, ListData
from tests.kv.data.rdb.kit import sealed

KEY = st.sampled_from([b"k", b"other"])
PAYLOAD = st.sampled_from(
    [
        dump(b"text"),
        dump(HashData({b"field": b"value", b"number": b"7"})),
        dump(ListData([])),
        sealed(b"\x00\x20cut", version=10),
        sealed(b"\x00\x01a behind it", version=6),
        sealed(b"\x00\x01a", version=99),
        dump(b"text")[:-1] + b"?",
        b"",
        b"no payload",
    ]
)
PAST, FUTURE = b"1000", b"4000000000123"
TTL = st.sampled_from([b"0", b"0", b"-1", b"x"])
OPTION = st.sampled_from(
    [b"REPLACE", b"replace", b"ABSTTL", b"IDLETIME", b"FREQ", b"255", b"256", b"-1", b"0", b"x"]
)
RESTORE = st.tuples(
    st.sampled_from([b"RESTORE", b"restore-asking"]), KEY, TTL, PAYLOAD, st.lists(OPTION)
).map(lambda parts: (*parts[:4], *parts[4]))
ABSOLUTE = st.tuples(
    st.just(b"RESTORE"), KEY, st.sampled_from([PAST, FUTURE]), PAYLOAD, st.just(b"ABSTTL")
)
OTHER = st.one_of(
    st.tuples(st.sampled_from([b"TYPE", b"HGETALL", b"GET", b"DEL", b"PEXPIRETIME"]), KEY),
    st.just((b"DUMP", b"nothing")),
)
