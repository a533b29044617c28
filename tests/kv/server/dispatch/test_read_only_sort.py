"""A sort without STORE writes to the log only to convert a compact sorted set."""

from rafter_kv.results import OUT_OF_MEMORY, Result
from tests.kv.fake_front_end import FakeFrontEnd, serving
from tests.support.raw_client import RawClient, request

SORTED = b"*1\r\n$1\r\n1\r\n"


def writes(front: FakeFrontEnd) -> list[bytes]:
    return [command[0] for _, command, is_write in front.submitted if is_write]


def test_it_writes_once_for_a_sorted_set_and_never_for_other_values() -> None:
    front = FakeFrontEnd()
    with serving(front) as server, RawClient(server.port) as client:
        client.command(b"RPUSH", b"list", b"1")
        client.command(b"ZADD", b"zset", b"1", b"1")
        assert client.command(b"SORT_RO", b"zset", b"nonsense") == b"-ERR syntax error\r\n"
        assert writes(front) == [b"RPUSH", b"ZADD"]
        keys = [b"list", b"zset"] * 3
        client.send(b"".join(request(b"SORT_RO", key) for key in keys))
        assert [client.reply() for _ in keys] == [SORTED] * len(keys)
        assert writes(front) == [b"RPUSH", b"ZADD", b"SORT"]


class RefusingSort(FakeFrontEnd):
    def execute(self, group: int, command: list[bytes], now_ms: int) -> Result:
        return OUT_OF_MEMORY if command[0] == b"SORT" else super().execute(group, command, now_ms)


def test_it_is_answered_although_the_conversion_is_refused() -> None:
    with serving(RefusingSort()) as server, RawClient(server.port) as client:
        client.command(b"ZADD", b"zset", b"1", b"1")
        assert client.command(b"SORT_RO", b"zset") == SORTED
        assert client.command(b"OBJECT", b"ENCODING", b"zset") == b"$8\r\nlistpack\r\n"


def test_later_commands_of_a_pipeline_see_the_conversion() -> None:
    with serving(FakeFrontEnd(1)) as server, RawClient(server.port) as client:
        client.command(b"ZADD", b"{t}zset", b"1", b"1")
        client.command(b"RPUSH", b"{t}list", b"1")
        sorts = request(b"SORT_RO", b"{t}zset") + request(b"sort_ro", b"{t}list")
        client.send(sorts + request(b"OBJECT", b"ENCODING", b"{t}zset"))
        assert [client.reply() for _ in range(3)] == [SORTED, SORTED, b"$8\r\nskiplist\r\n"]


def test_a_sort_is_a_read_unless_it_stores_or_is_part_of_a_pipeline() -> None:
    front = FakeFrontEnd(1)
    with serving(front) as server, RawClient(server.port) as client:
        client.command(b"RPUSH", b"list", b"1")
        assert client.command(b"SORT", b"list", b"GET", b"#", b"BY", b"store") == SORTED
        assert writes(front) == [b"RPUSH"]
        assert client.command(b"SORT", b"list", b"store", b"to") == b":1\r\n"
        client.send(request(b"SORT", b"list") * 2)
        assert [client.reply(), client.reply()] == [SORTED] * 2
        assert writes(front) == [b"RPUSH", b"SORT", b"SORT", b"SORT"]


def test_a_sort_that_runs_as_a_read_converts_a_sorted_set() -> None:
    with serving(FakeFrontEnd(1)) as server, RawClient(server.port) as client:
        client.command(b"ZADD", b"zset", b"1", b"1")
        assert client.command(b"SORT", b"zset") == SORTED
        assert client.command(b"OBJECT", b"ENCODING", b"zset") == b"$8\r\nskiplist\r\n"
