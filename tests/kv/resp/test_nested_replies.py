import pytest

from rafter_kv.resp import nested_replies
from rafter_kv.resp.marked_values import LongReply
from rafter_kv.resp.nested_replies import nested_reply
from rafter_kv.resp.reply_encoding import encode
from rafter_kv.results import OK, Result


def whole(reply: Result) -> list[bytes]:
    """Return the chunks of a long reply."""
    assert isinstance(reply, LongReply)
    chunks = []
    while not reply.is_encoded:
        chunks.append(reply.take())
    return chunks


def long_reply(*chunks: bytes) -> LongReply:
    return LongReply(iter(chunks), sum(map(len, chunks)))


def test_a_few_short_replies_are_an_array() -> None:
    replies: list[Result] = [OK, 1, b"a", None, ["%", b"k", 1.5], "-ERR no"]
    assert nested_reply(replies, 3, []) is replies
    assert (
        encode(replies, 3)
        == b"*6\r\n+OK\r\n:1\r\n$1\r\na\r\n_\r\n%1\r\n$1\r\nk\r\n,1.5\r\n-ERR no\r\n"
    )


def test_replies_that_are_encoded_piece_by_piece_stay_so() -> None:
    reply = nested_reply([OK, long_reply(b"*2\r\n", b":1\r\n:2\r\n"), 3], 2, [])
    chunks = whole(reply)
    assert b"".join(chunks) == b"*3\r\n+OK\r\n*2\r\n:1\r\n:2\r\n:3\r\n"
    assert len(chunks) == 2


def test_a_large_reply_is_made_in_chunks() -> None:
    value = bytes(nested_replies.CHUNK_BYTES_MAX - 1)
    chunks = whole(nested_reply([value] * 5, 2, []))
    assert b"".join(chunks) == encode([value] * 5, 2)
    assert len(chunks) == 3
    many: list[Result] = [b"a"] * 10_000
    assert b"".join(whole(nested_reply([*many], 2, []))) == encode(many, 2)


@pytest.mark.parametrize("protocol", [2, 3])
def test_each_reply_may_have_a_version_of_its_own(protocol: int) -> None:
    reply = nested_reply([None, None], protocol, [2, 3])
    assert whole(reply) == [b"*2\r\n$-1\r\n_\r\n"]


@pytest.mark.parametrize("each", [[b"m"] * 500, [b"", [b"m"] * 500]], ids=["flat", "nested"])
def test_many_short_values_are_encoded_in_chunks(each: Result) -> None:
    reply = nested_reply([each] * 100, 2, [])
    assert isinstance(reply, LongReply)
    assert reply.size_bytes == 50_000
    chunks = whole(reply)
    assert b"".join(chunks) == encode([each] * 100, 2)
    assert max(chunk.count(b"$") for chunk in chunks) < 2000
