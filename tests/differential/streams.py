"""Random commands on the entries of streams."""

from hypothesis import strategies as st

KEY = st.sampled_from([*[b"s"] * 9, b"other", b"text"])
GOOD_ID = st.sampled_from([b"1", b"2-1", b"2-2", b"3-0", b"4-7", b"5", b"7-7", b"0-1", b" +4-2"])
ODD_ID = st.sampled_from(
    b"x|| 3|-|+|1-|-1|007|0|0-0|3-*|(2-1|(|1-2-3|(0-0|18446744073709551616|5-18446744073709551615|"
    b"18446744073709551615-18446744073709551615|(18446744073709551615-18446744073709551615".split(
        b"|"
    )
)
ID = st.one_of(GOOD_ID, GOOD_ID, GOOD_ID, ODD_ID)
READ_ID = ID.filter(lambda text: text != b"+")  # 7.4: test_stream_reading.py compares it
# No "5-*": behind 5-18446744073709551615 Redis 7.0 answers with the error of an earlier command.
NEW_ID = st.one_of(st.sampled_from([b"4-*", b"6-*", b"8-*", b"0-*", b"x-*", b"9-9", b"10-3"]), ID)
NUMBER = st.sampled_from(
    [b"0", b"1", b"2", b"5", b"6", b"100", b"-1", b"x", b"9223372036854775808"]
)
TRIMMING = st.one_of(
    st.tuples(st.sampled_from([b"MAXLEN", b"maxlen"]), NUMBER),
    st.tuples(st.just(b"MAXLEN"), st.sampled_from([b"~", b"="]), NUMBER),
    st.tuples(st.just(b"MINID"), ID),
    st.tuples(st.just(b"MINID"), st.sampled_from([b"~", b"="]), ID),
    st.tuples(st.just(b"MAXLEN"), st.just(b"~"), NUMBER, st.just(b"LIMIT"), NUMBER),
    st.tuples(st.just(b"MINID"), NUMBER, st.just(b"LIMIT"), NUMBER),
    st.tuples(st.just(b"LIMIT"), NUMBER),
    st.tuples(st.just(b"MAXLEN"), NUMBER, st.just(b"MINID"), ID),
    st.tuples(st.just(b"NOMKSTREAM")),
)
RANGE = st.sampled_from([b"XRANGE", b"XREVRANGE", b"xrange"])
COMMAND = st.one_of(
    st.tuples(st.just(b"XADD"), KEY, NEW_ID, st.just(b"f"), st.just(b"v")),
    st.tuples(st.just(b"XADD"), KEY, NEW_ID, *[st.just(b"word")] * 4),
    st.tuples(st.just(b"XADD"), KEY, NEW_ID, *[st.just(b"word")] * 3),
    st.tuples(
        st.tuples(st.just(b"XADD"), KEY), TRIMMING, st.tuples(NEW_ID, st.just(b"f"), st.just(b"v"))
    ).map(lambda parts: (*parts[0], *parts[1], *parts[2])),
    st.tuples(st.tuples(st.just(b"XTRIM"), KEY), TRIMMING)
    .map(lambda parts: (*parts[0], *parts[1]))
    .filter(lambda command: len(command) > 3),
    st.tuples(st.sampled_from([b"XLEN", b"TYPE", b"EXISTS", b"TTL", b"GET"]), KEY),
    st.tuples(RANGE, KEY, ID, ID),
    st.tuples(RANGE, KEY, st.just(b"-"), st.just(b"+")),
    st.tuples(st.just(b"XREVRANGE"), KEY, st.just(b"+"), st.just(b"-"), st.just(b"COUNT"), NUMBER),
    st.tuples(RANGE, KEY, st.just(b"-"), st.just(b"+"), st.just(b"COUNT"), NUMBER),
    st.tuples(RANGE, KEY, st.just(b"-"), st.just(b"+"), NUMBER),
    st.tuples(st.just(b"XDEL"), KEY, ID),
    st.tuples(st.just(b"XDEL"), KEY, ID, ID),
    st.tuples(st.just(b"XSETID"), KEY, ID),
    st.tuples(st.just(b"XSETID"), KEY, ID, st.just(b"ENTRIESADDED"), NUMBER),
    st.tuples(st.just(b"XSETID"), KEY, ID, st.just(b"MAXDELETEDID"), ID),
    st.tuples(
        st.just(b"XSETID"), KEY, ID, st.just(b"ENTRIESADDED"), NUMBER, st.just(b"MAXDELETEDID"), ID
    ),
    st.tuples(st.just(b"XINFO"), st.just(b"STREAM"), KEY),
    st.tuples(st.just(b"XINFO"), st.just(b"STREAM"), KEY, st.sampled_from([b"FULL", b"x"])),
    st.tuples(st.just(b"XREAD"), st.just(b"STREAMS"), KEY, READ_ID),
    st.tuples(
        st.just(b"XREAD"),
        st.just(b"COUNT"),
        NUMBER,
        st.just(b"STREAMS"),
        KEY,
        KEY,
        READ_ID,
        READ_ID,
    ),
    st.tuples(st.just(b"SET"), st.just(b"text"), st.just(b"v")),
    st.tuples(st.just(b"DEL"), KEY),
)


ENTRIES = [
    (b"XADD", b"s", entry_id, b"f", b"v") for entry_id in (b"1", b"2-1", b"2-2", b"3", b"4-7")
]
