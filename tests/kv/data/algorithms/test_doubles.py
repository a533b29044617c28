import math
from random import Random

import pytest

from rafter_kv.data.algorithms.doubles import parse_bound, parse_double


@pytest.mark.parametrize(
    ("text", "value"),
    [
        (b"1", 1.0),
        (b"-.5e1", -5.0),
        (b"+3.", 3.0),
        (b"0x1.8P1", 3.0),
        (b"-0Xff", -255.0),
        (b"INF", math.inf),
        (b"-infinity", -math.inf),
        (b"0e-999", 0.0),
        (b"0x0p5", 0.0),
        (b"5e-324", 5e-324),
    ],
)
def test_a_double_is_read_as_c_reads_it(text: bytes, value: float) -> None:
    assert parse_double(text) == parse_bound(text) == value


@pytest.mark.parametrize(
    "text", [b"nan", b"x", b"1x", b"1_0", b".", b"1e", b"0x", b"0x.p1", b"infinit", b"1 ", b" "]
)
def test_invalid_numbers_give_none(text: bytes) -> None:
    assert parse_double(text) is None
    assert parse_bound(text) is None


@pytest.mark.parametrize(
    ("text", "bound"),
    [
        (b"", 0.0),
        (b" \t1", 1.0),
        (b"1\0x", 1.0),
        (b"1e999", math.inf),
        (b"-0x1p9999", -math.inf),
        (b"1e-999", 0.0),
        (b"0x1p-9999", 0.0),
    ],
)
def test_bounds_are_parsed_more_leniently_than_values(text: bytes, bound: float) -> None:
    assert parse_double(text) is None
    assert parse_bound(text) == bound


@pytest.mark.slow
def test_short_texts_are_read_as_python_reads_them() -> None:
    random = Random(1)
    for _ in range(20_000):
        text = bytes(random.choices(b"00012345678999999.-", k=random.randint(1, 20)))
        try:
            expected = float(text)
        except ValueError:
            expected = None
        assert repr(parse_double(text)) == repr(expected)
