"""What XINFO tells besides that of Redis 7.0, which `test_stream_groups.py` compares."""

from rafter_kv.data.commands.table import OPERATIONS
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.results import Result


def run(keyspace: KeySpace, now_ms: int, line: bytes) -> Result:
    name, *rest = line.split()
    subcommand = name.split(b"|")[1:]
    return OPERATIONS[name](keyspace, [name, *subcommand, *rest], now_ms)


def times_of(keyspace: KeySpace, now_ms: int) -> tuple[Result, Result]:
    """Return `idle` and `inactive` of the one consumer."""
    consumers = run(keyspace, now_ms, b"XINFO|CONSUMERS s g")
    assert isinstance(consumers, list)
    (consumer,) = consumers
    assert isinstance(consumer, list)
    told = dict(zip(map(bytes, consumer[1::2]), consumer[2::2], strict=True))  # type: ignore[arg-type]
    return told[b"idle"], told[b"inactive"]


def test_an_empty_read_updates_the_seen_time_but_not_the_active_time() -> None:
    keyspace = KeySpace()
    read = b"XREADGROUP GROUP g c STREAMS s >"
    run(keyspace, 100, b"XGROUP|CREATE s g 0 MKSTREAM")
    run(keyspace, 200, read)
    assert times_of(keyspace, 250) == (50, -1)
    run(keyspace, 300, b"XADD s 1-1 f v")
    run(keyspace, 400, read)
    run(keyspace, 500, read)
    assert times_of(keyspace, 600) == (100, 200)
    run(keyspace, 700, b"XCLAIM s g c 1000 1-1")
    assert times_of(keyspace, 700) == (0, 300)
    run(keyspace, 800, b"XAUTOCLAIM s g c 0 0")
    assert times_of(keyspace, 800) == (0, 0)


def test_xinfo_full_shows_the_active_time_of_a_consumer() -> None:
    keyspace = KeySpace()
    run(keyspace, 100, b"XGROUP|CREATE s g 0 MKSTREAM")
    run(keyspace, 200, b"XCLAIM s g c 0 1-1")
    reply = str(run(keyspace, 300, b"XINFO|STREAM s FULL"))
    assert "b'seen-time', 200, b'active-time', -1" in reply
