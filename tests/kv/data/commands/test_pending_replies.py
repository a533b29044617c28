"""Long lists of pending entries are read lazily."""

import pytest

from rafter_kv.resp.reply_encoding import memory_bytes
from rafter_kv.results import PAGE_VALUES, PagedArray
from tests.kv.data.commands.stream_kit import Group

COUNT = PAGE_VALUES + 8


def with_pending(last_value: bytes) -> Group:
    """Return a stream whose entries are all pending but the last."""
    group = Group(";".join(f"XADD s {ms} f v" for ms in range(1, COUNT + 1)))
    group("XADD s * f", last_value)
    group("XGROUP CREATE s g 0")
    group(f"XREADGROUP GROUP g c COUNT {COUNT} STREAMS s >")
    return group


def lazy_reply(group: Group, line: str) -> PagedArray:
    (reply,) = group.machine.look_up_some([line.encode().split()], group.now_ms)
    assert isinstance(reply, PagedArray)
    return reply


@pytest.mark.slow
@pytest.mark.parametrize(
    "line", ["XPENDING s g - + 9000", f"XINFO|STREAM STREAM s FULL COUNT {COUNT}"]
)
def test_the_size_of_the_stream_does_not_count_for_pending_entries(line: str) -> None:
    """A reply that seems large is deferred, and takes the budget of the other clients."""
    stream_bytes = 4 << 20
    reply = lazy_reply(with_pending(bytes(stream_bytes)), line)
    entries_bytes = stream_bytes if "FULL" in line else 0
    assert 100 * COUNT < memory_bytes([reply]) < entries_bytes + stream_bytes // 4


def test_later_writes_do_not_change_a_reply_that_is_not_read_yet() -> None:
    group = with_pending(b"v")
    reply = lazy_reply(group, "XPENDING s g - + 9000 c")
    for line in ("XACK s g 1 400", "XCLAIM s g d 0 2 500", "XGROUP DELCONSUMER s g c", "DEL s"):
        group(line)
    assert reply.whole() == [[b"%d-0" % ms, b"c", 0, 1] for ms in range(1, COUNT + 1)]
