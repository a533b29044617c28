from __future__ import annotations

from itertools import chain

import pytest

from rafter_kv.resp.long_array import CHUNK_BYTES_MAX, LongArray
from rafter_kv.resp.marked_values import LongReply
from rafter_kv.resp.reply_encoding import encode
from rafter_kv.results import BY_KEY, MAP, NO_ARRAY, PAIRS, SET, LongList, NestedList, Result


def _chunks(reply: LongReply) -> list[bytes]:
    chunks = [reply.take()]
    while not reply.is_encoded:
        chunks.append(reply.take())
    return chunks


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("mark", ["", MAP, SET, PAIRS])
def test_pieces_are_encoded_as_the_whole_list_would_be(mark: str, protocol: int) -> None:
    pieces: list[list[Result]] = [[b"a", 1.5, b"b", None], [b"c", 7], [b"d", [NO_ARRAY]]]
    whole = LongArray(mark)
    for piece in pieces:
        whole.add(piece)
    assert whole.count == 8
    expected = encode([*([mark] if mark else []), *chain.from_iterable(pieces)], protocol)
    assert b"".join(_chunks(whole.reply(protocol))) == expected


def test_large_values_are_encoded_a_few_at_a_time() -> None:
    whole = LongArray()
    whole.add([bytes(CHUNK_BYTES_MAX // 2)] * 9)
    reply = whole.reply(2)
    assert reply.size_bytes == 9 * (CHUNK_BYTES_MAX // 2)
    assert max(map(len, _chunks(reply))) < 2 * CHUNK_BYTES_MAX


def test_no_pieces_are_an_empty_array() -> None:
    assert _chunks(LongArray().reply(2)) == [b"*0\r\n"]


@pytest.mark.parametrize("protocol", [2, 3])
def test_long_arrays_within_an_array_arrive_in_pieces(protocol: int) -> None:
    """As those of LMPOP, XREAD and XAUTOCLAIM; `whole` is for those who look into the values."""
    entries: list[Result] = [[b"%d-0" % at, [b"f", b"v"]] for at in range(9)]
    for mark, values in (
        ("", [b"key", LongList("", [entries[:4], entries[4:]], 0)]),
        ("", [b"0-0", LongList("", [entries], 0), LongList("", [[]], 0)]),
        (BY_KEY, [b"a", entries[:2], b"b", LongList("", [entries[:2], entries[2:]], 0)]),
    ):
        nested = NestedList(mark, values)
        expected = nested.again().whole()
        whole, again = LongArray(mark), LongArray(mark)
        whole.take(0, [])  # says that an array comes
        for position, part in nested.again().pieces_to_send():
            whole.take(position, part)
            whole.take(position + 5, part)  # a piece of an incomplete reply
        for position, part in nested.pieces_to_send():
            again.take(position, part)
        assert again.whole() == expected
        assert b"".join(_chunks(whole.reply(protocol))) == encode(expected, protocol)


def test_an_array_that_proves_short_is_a_list_and_its_pieces_stay_as_they_were() -> None:
    short, large = LongArray(SET), LongArray()
    piece: list[Result] = [b"a", b"b"]
    for _ in range(3):
        short.add(piece)
        large.add([bytes(CHUNK_BYTES_MAX)])
    assert short.result(2, is_read=False) == [SET, *[b"a", b"b"] * 3]
    assert piece == [b"a", b"b"]
    assert isinstance(large.result(2, is_read=False), LongReply)
