import math
from typing import Any

import hiredis
import pytest

from rafter_core.sessions.session import kept_bytes
from rafter_core.slices import finish
from rafter_kv.resp.marked_values import Encoded, SetReply, Verbatim
from rafter_kv.resp.reply_encoding import (
    CHUNK_BYTES,
    ERRORS,
    VALUE_BYTES,
    Encoder,
    EncodingArray,
    encode,
    encode_into,
    error_text,
    held_bytes,
)
from rafter_kv.results import BY_KEY, MAP, NO_ARRAY, NUMBER, PAIRS, SET, PagedArray, array_of


@pytest.mark.parametrize(
    ("value", "old", "new"),
    [
        (b"", b"$0\r\n\r\n", b"$0\r\n\r\n"),
        (b"a\r\nb", b"$4\r\na\r\nb\r\n", b"$4\r\na\r\nb\r\n"),
        (0, b":0\r\n", b":0\r\n"),
        (-(2**63), b":-9223372036854775808\r\n", b":-9223372036854775808\r\n"),
        (None, b"$-1\r\n", b"_\r\n"),
        ("+OK", b"+OK\r\n", b"+OK\r\n"),
        ("-ERR no", b"-ERR no\r\n", b"-ERR no\r\n"),
        ([], b"*0\r\n", b"*0\r\n"),
        (
            [b"a", None, [1]],
            b"*3\r\n$1\r\na\r\n$-1\r\n*1\r\n:1\r\n",
            b"*3\r\n$1\r\na\r\n_\r\n*1\r\n:1\r\n",
        ),
        ({b"a": 1}, b"*2\r\n$1\r\na\r\n:1\r\n", b"%1\r\n$1\r\na\r\n:1\r\n"),
        (1.5, b"$3\r\n1.5\r\n", b",1.5\r\n"),
        ([NUMBER, b"1.50"], b"$4\r\n1.50\r\n", b",1.50\r\n"),
        (math.inf, b"$3\r\ninf\r\n", b",inf\r\n"),
        (True, b":1\r\n", b"#t\r\n"),
        (False, b":0\r\n", b"#f\r\n"),
        (Verbatim(b"text"), b"$4\r\ntext\r\n", b"=8\r\ntxt:text\r\n"),
        (SetReply(["+a"]), b"*1\r\n+a\r\n", b"~1\r\n+a\r\n"),
    ],
)
def test_each_kind_of_result_has_its_form_in_both_versions(
    value: object, old: bytes, new: bytes
) -> None:
    assert encode(value, 2) == old
    assert encode(value, 3) == new
    assert encode([value], 3) == b"*1\r\n" + new


def test_a_line_end_in_an_error_cannot_start_another_reply() -> None:
    assert encode("-ERR a\r\n+OK\r\n", 2) == b"-ERR a  +OK  \r\n"
    assert encode(["-ERR a\r\n+OK"], 3) == b"*1\r\n-ERR a  +OK\r\n"


def test_any_bytes_quoted_in_an_error_come_back_as_they_were() -> None:
    raw = bytes(range(32, 256))
    assert encode("-ERR " + error_text(raw), 2) == b"-ERR " + raw + b"\r\n"


def test_large_results_pause_at_the_budget_and_resume() -> None:
    large = b"x" * 20_000
    results = [large, 1, [large], large, b"end"]
    parts: list[bytes] = []
    done, budget = encode_into(parts, results, 0, 2, len(large) + 1000)
    assert done == 3
    assert budget <= 0
    done, budget = encode_into(parts, results, done, 2, 1)
    assert done == 4
    done, budget = encode_into(parts, results, done, 2, 4)
    assert (done, budget) == (5, 1)
    reader = hiredis.Reader()
    reader.feed(b"".join(parts))
    assert [reader.gets() for _ in results] == results


def test_an_invalid_result_type_raises_an_error() -> None:
    with pytest.raises(TypeError, match="object"):
        encode(object(), 2)


def chunks_of(results: list[Any], protocol: int = 2, budget: int = CHUNK_BYTES) -> list[bytes]:
    """Return the writes of a connection."""
    chunks, done = [], 0
    while done < len(results):
        parts: list[bytes] = []
        done, _ = encode_into(parts, results, done, protocol, budget)
        chunks.append(b"".join(parts))
    return chunks


def paged(mark: str, *pages: list[Any]) -> PagedArray:
    return finish(PagedArray(mark, iter(pages)).stored())


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("mark", ["", MAP, SET, PAIRS, BY_KEY])
def test_a_reply_is_the_same_wherever_it_is_suspended_and_paged(mark: str, protocol: int) -> None:
    inner = [PAIRS, b"m", 1.5, b"n", 2.5]
    plain = [*mark, b"a", inner, b"b", [[NO_ARRAY], {b"k": None}], b"c", []]
    for budget in range(1, 20 * VALUE_BYTES, VALUE_BYTES):
        nested = paged(PAIRS, inner[1:3], inner[3:])
        sent = array_of(mark, [b"a", nested, *plain[-4:-1], paged("")])
        assert isinstance(sent, PagedArray)
        arrived = PagedArray(mark)
        for position, values in sent.wire_pages():
            arrived.receive(position, values)
            arrived.receive(position + 9, values)  # a page of an incomplete reply
        assert arrived.whole() == plain
        assert kept_bytes([arrived]) == kept_bytes([sent]) == kept_bytes([plain])
        chunks = chunks_of([plain, arrived, 1], protocol, budget)
        assert b"".join(chunks) == encode(plain, protocol) * 2 + b":1\r\n"


@pytest.mark.slow
@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("mark", ["", MAP, SET, PAIRS])
def test_pages_that_are_encoded_on_arrival_give_the_same_reply(mark: str, protocol: int) -> None:
    usual: list[Any] = [b"m", 1.5, None, [b"a", [7]], b"x" * 1024, b"y" * 5000] * 4
    pages = [usual, [b"short", 1], [*usual, b"", bytes(CHUNK_BYTES + 1)], ["-ERR no", 1, *usual]]
    pages += [usual] * 30
    plain = [*mark, *[value for page in pages for value in page]]
    for budget in 1, CHUNK_BYTES:
        array = EncodingArray(mark, protocol)
        for page in pages:
            array.receive(array.count, page)
        assert held_bytes([array]) > CHUNK_BYTES + 30 * 4 * 6000
        errors_before = ERRORS.total
        chunks = chunks_of([array.result()], protocol, budget)
        assert ERRORS.total == errors_before + 1
        assert b"".join(chunks) == encode(plain, protocol)


def test_pages_have_the_released_wire_format() -> None:
    array = array_of(BY_KEY, [b"a", [1], b"b", paged(SET, [1, 2], [3])])
    assert isinstance(array, PagedArray)
    assert [*array.wire_pages()] == [
        (0, [b"a"]),
        (1, [[1]]),
        (2, [b"b"]),
        (3, [["&", "~", 0, []]]),
        (3, [["&", "~", 0, [1, 2]]]),
        (3, [["&", "~", 2, [3]]]),
    ]


def test_an_array_that_proves_short_is_a_list_and_its_pages_are_not_changed() -> None:
    page = [b"a", b"b"]
    short = paged(SET, page, page)
    short.append(b"c")
    assert short.result() == [SET, b"a", b"b", b"a", b"b", b"c"]
    assert page == [b"a", b"b"]
    assert isinstance(paged("", [bytes(2 << 20)]).result(), PagedArray)


TEXT = bytes(range(256)) * (5 * CHUNK_BYTES // 512)
MANY = [b"m"] * 500


@pytest.mark.parametrize(
    "results",
    [
        [1, TEXT, b"end"],
        [[1, [TEXT, TEXT[:CHUNK_BYTES]], b"end"]],
        [[TEXT[: CHUNK_BYTES // 2]] * 9],
        [MANY] * 50,
        [[[b"0", MANY]] * 50],
    ],
)
def test_every_write_is_bounded_whatever_the_shape_of_the_replies(results: list[Any]) -> None:
    reader = hiredis.Reader()
    for chunk in chunks_of([*results]):
        assert len(chunk) < 2 * CHUNK_BYTES
        assert chunk.count(b"\n$") <= CHUNK_BYTES // VALUE_BYTES
        reader.feed(chunk)
    assert [reader.gets() for _ in results] == results


def test_pages_are_freed_as_they_are_sent() -> None:
    array = paged("", *[MANY] * 10)
    encode_into([], [array], 0, 2, 3 * len(MANY) * VALUE_BYTES)
    assert sum(map(len, array.pages())) == 7 * len(MANY)


def test_each_reply_of_a_transaction_has_its_own_protocol_version() -> None:
    reply = Encoder.of_array(3, [[None], Encoded(b":1\r\n"), paged("", [None])], [2, 2, 3])
    assert b"".join(chunks_of([reply], budget=1)) == b"*3\r\n*1\r\n$-1\r\n:1\r\n*1\r\n_\r\n"


def test_unsent_replies_of_every_kind_count_as_memory() -> None:
    for reply in (TEXT, Encoded(TEXT), [b"", [TEXT]], paged("", [TEXT])):
        assert held_bytes([reply]) >= len(TEXT)
        assert held_bytes([Encoder.of_array(1, [reply], [2])]) >= len(TEXT)


def test_numbers_and_lengths_of_any_number_of_digits_are_written_within_an_array() -> None:
    for number in (0, 9, 10, 99, 100, 4096, 4097):
        text = b"x" * number
        reply = b"*4\r\n:%d\r\n:%d\r\n$%d\r\n%b\r\n*%d\r\n" % (
            number,
            -number,
            number,
            text,
            number,
        )
        assert encode([number, -number, text, [1] * number], 2) == reply + b":1\r\n" * number
