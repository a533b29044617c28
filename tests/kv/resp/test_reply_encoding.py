import math

import hiredis
import pytest

from rafter_kv.resp.marked_values import LongReply, SetReply, Verbatim
from rafter_kv.resp.reply_encoding import (
    RESULT_BYTES_LARGE,
    STRING_BYTES_MAX,
    VALUE_BYTES,
    encode,
    encode_into,
    error_text,
)
from rafter_kv.results import NUMBER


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


def test_large_results_stop_at_the_budget_and_go_on_from_there() -> None:
    large = b"x" * (RESULT_BYTES_LARGE + 1)
    results = [large, 1, [large], large, b"end"]
    parts: list[bytes] = []
    done, budget = encode_into(parts, results, 0, 2, len(large) + 10)
    assert done == 3
    assert budget <= 0
    done, budget = encode_into(parts, results, done, 2, 1)
    assert done == 4
    done, budget = encode_into(parts, results, done, 2, 1)
    assert (done, budget) == (5, 1)
    reader = hiredis.Reader()
    reader.feed(b"".join(parts))
    assert [reader.gets() for _ in results] == results


def test_a_value_that_is_no_result_is_an_error_and_not_a_guess() -> None:
    with pytest.raises(TypeError, match="object"):
        encode(object(), 2)


def test_a_long_reply_is_encoded_chunk_by_chunk() -> None:
    results = [1, LongReply(iter([b"*2\r\n", b":1\r\n", b":2\r\n"])), "+OK"]
    parts: list[bytes] = []
    assert encode_into(parts, results, 0, 2, 1 << 20) == (1, 0)
    assert encode_into(parts, results, 1, 2, 1 << 20) == (1, 0)
    assert b"".join(parts) == b":1\r\n*2\r\n:1\r\n"
    assert encode_into(parts, results, 1, 2, 1 << 20) == (3, 1 << 20)
    assert b"".join(parts) == b":1\r\n*2\r\n:1\r\n:2\r\n+OK\r\n"


def test_a_very_long_string_is_encoded_in_parts() -> None:
    text = bytes(range(256)) * (5 * STRING_BYTES_MAX // 512)
    results: list[object] = [1, text, b"end"]
    whole = b""
    done = 0
    while done < len(results):
        parts: list[bytes] = []
        done, _ = encode_into(parts, results, done, 2, 1 << 20)
        assert len(b"".join(parts)) < STRING_BYTES_MAX + 100
        whole += b"".join(parts)
    assert whole == encode(1, 2) + encode(text, 2) + encode(b"end", 2)


def test_a_pipeline_of_arrays_of_short_values_is_not_encoded_at_once() -> None:
    results, parts = [[b"member"] * 500] * 100, list[bytes]()
    done, _ = encode_into(parts, results, 0, 2, 2000 * VALUE_BYTES)
    assert done == len(parts) == 4


def test_the_values_of_inner_arrays_use_up_the_budget_too() -> None:
    done, _ = encode_into([], [[b"0", [b"m"] * 100]] * 50, 0, 2, 1000 * VALUE_BYTES)
    assert done == 10
