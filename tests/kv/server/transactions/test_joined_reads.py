"""XREAD reads several groups atomically, and without locks."""

from typing import Any

from rafter_kv.data.script_requests import OPEN
from rafter_kv.results import BY_KEY, WRONG_TYPE, PagedArray, array_of
from rafter_kv.server.transactions.stream_parts import STREAMS_PER_PART, StreamParts
from rafter_kv.slot_table import SlotTable
from rafter_kv.slots import slot_ranges
from tests.kv.server.transactions.kit import Client, connected


def between_reads(client: Client, name: bytes, *lines: str) -> None:
    """Execute commands after the first read of this name, before the next group reads."""
    front: Any = client.front
    execute = front.execute

    def interrupted(group: int, command: list[bytes], now_ms: int) -> Any:
        result = execute(group, command, now_ms)
        if command[0] == name:
            front.execute = execute
            for words in [line.encode().split() for line in lines]:
                execute(front.group_of(words[1]), words, now_ms)
        return result

    front.execute = interrupted


def test_it_takes_no_locks() -> None:
    with connected() as client:
        client.pipeline("SADD a 1 2", "XADD c 1-1 f v")
        client.lanes.traffic.clear()
        assert client.run("XREAD STREAMS a c 0 0") == WRONG_TYPE
        assert client.run("XREAD STREAMS {a}s c 0 0") == [[b"c", [[b"1-1", [b"f", b"v"]]]]]
        assert not client.lanes.traffic


def test_an_entry_is_not_seen_without_an_earlier_one_of_another_group() -> None:
    with connected() as client:
        between_reads(client, b"XREAD", "XADD a 1-1 f v", "XADD b 1-1 f v")
        assert [key for key, _ in client.run("XREAD STREAMS a b 0 0")] == [b"a", b"b"]


def test_streams_that_keep_changing_are_locked_after_one_attempt() -> None:
    with connected() as client:
        front: Any = client.front
        submit = front.submit

        def interrupted(group: int, command: list[bytes], *rest: Any) -> None:
            for key in command[2:] if command[0] == b"RAFTER.VERSION" else []:
                change = [b"XADD", key, b"*", b"f", b"v"]
                front.execute(group, change, front.lanes.now_ms())
            submit(group, command, *rest)

        front.submit = interrupted
        assert client.run("XREAD STREAMS a b 0 0")
        assert client.requests(OPEN)
        assert [command[0] for _, command, _ in front.submitted].count(b"XREAD") == 2


def test_the_first_stream_that_fails_decides_the_error() -> None:
    with connected() as client:
        client.run("SET b text")
        assert client.run("XREAD STREAMS a b {a}s 0 0 bad") == WRONG_TYPE
        assert "Invalid stream ID" in client.run("XREAD STREAMS {b}s a b 0 bad 0")


def test_long_ranges_of_streams_stay_in_pages() -> None:
    divided = StreamParts(b"XREAD STREAMS b a {b}s 0 0 0".split(), STREAMS_PER_PART)
    divided.divide(SlotTable(0, slot_ranges(4)), 0, 3)
    entries = PagedArray()
    entries.extend([b"long", b"range"])
    of_b = array_of(BY_KEY, [b"b", entries, b"{b}s", [b"third"]])
    joined = divided.joined([of_b, [BY_KEY, b"a", [b"second"]]])
    assert isinstance(joined, PagedArray)
    expected = [BY_KEY, b"b", [b"long", b"range"], b"a", [b"second"], b"{b}s", [b"third"]]
    assert joined.whole() == expected
