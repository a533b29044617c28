import math
import random
import struct
from decimal import Decimal

import pytest

from rafter_kv.resp.double_text import double_text


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (0.0, b"0"),
        (-0.0, b"-0"),
        (3.0, b"3"),
        (-17.5, b"-17.5"),
        (3.3, b"3.3"),
        (0.1 + 0.2, b"0.30000000000000004"),
        (1e9, b"1000000000"),
        (2.0**52, b"4503599627370496"),
        (7372800000000000.0, b"7372800000000000"),
        (1009651914519660544.0, b"1009651914519660544"),
        (2.0**62, b"4611686018427387904"),
        (-(2.0**62), b"-4611686018427387904"),
        (2.0**62 + 1024, b"4611686018427389000"),
        (5e18, b"5e+18"),
        (1e22, b"1e+22"),
        (1.5e300, b"1.5e+300"),
        (0.000001, b"0.000001"),
        (1e-7, b"1e-7"),
        (1.25e-5, b"1.25e-5"),
        (5e-324, b"5e-324"),
        (math.inf, b"inf"),
        (-math.inf, b"-inf"),
        (math.nan, b"nan"),
    ],
)
def test_doubles_are_written_with_the_fewest_digits(value: float, text: bytes) -> None:
    assert double_text(value) == text


@pytest.mark.slow
def test_every_double_is_read_back_as_itself() -> None:
    generator = random.Random(4)
    for _ in range(20_000):
        (value,) = struct.unpack("<d", generator.randbytes(8))
        if not math.isnan(value):
            assert float(double_text(value)) == value


@pytest.mark.slow
def test_numbers_with_few_decimals_have_the_digits_of_repr() -> None:
    generator = random.Random(5)
    for _ in range(20_000):
        digits = generator.randrange(10 ** generator.randint(1, 17))
        value = float(f"{generator.choice('+-')}{digits}e-{generator.randint(1, 6)}")
        shortest = Decimal(repr(value))
        if value != int(value) and shortest == round(shortest, 6):
            assert double_text(value).decode() == f"{shortest:f}"
