import math
from random import Random

import pytest

from rafter_kv.data.search.language.expressions import parse_expression
from rafter_kv.data.search.language.functions import FUNCTIONS
from rafter_kv.data.search.language.values import Row, as_text
from rafter_kv.results import CommandError
from tests.support.scale import scaled

ROW: Row = {b"n": 6.0, b"s": b"Hello, World", b"digits": b"12", b"time": 1709210096.0}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("1 + 2 * @n - 8 / 4 % 3", 11),
        ("10 - 4 - 3", 3),
        ("2 ^ 3 ^ 2", 512),
        ("-2 ^ 2", -4),
        ("@digits + 1", 13),
        ("@digits > 9", 1),
        ("@digits > '9'", 0),
        ("1 / 0", math.inf),
        ("@n > 5 && !(@s == 'x') || 0", 1),
        ("@absent + 1", None),
        ("@absent < 1 || @absent == 1", 0),
        ("@absent != 1", 1),
        ("exists(@absent) && @s * 2", 0),
        ("case(@n > 9, 'large', upper(substr(@s, 7, -1)))", b"WORLD"),
        ("format('%s%%: %s', @n, lower(@s))", b"6%: hello, world"),
        ("split(@s)", (b"Hello", b"World")),
        ("contains(@s, 'l') + startswith(@s, \"He\") + strlen(@s)", 16),
        ("floor(log2(@n)) + sqrt(16) + abs(-1) + ceil(0.1)", 8),
        ("timefmt(@time)", b"2024-02-29T12:34:56Z"),
        ("timefmt(month(@time), '%F') == '2024-02-01' && hour(@time) % 86400 == 43200", 1),
        ("parsetime('1970-01-02', '%Y-%m-%d')", 86400),
        ("dayofweek(@time) + 10 * monthofyear(@time) + 100 * dayofyear(@time)", 5914),
        ("floor(geodistance('13.361389,38.115556', 15.087269, 37.502669))", 166274),
        ("+".join(["1"] * 3000), 3000),
    ],
    ids=lambda value: str(value)[:30],
)
def test_an_expression_has_its_value(text: str, value: object) -> None:
    assert parse_expression(text.encode()).evaluate(ROW) == value


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("1 +", "Syntax error at offset 3"),
        ("matched_terms()", "matched_terms is not supported"),
        ("upper()", "wrong number of arguments"),
        ("@s + 1", "Could not convert `Hello, World` to a number"),
        ("format('%d', 1)", "format"),
        ("(" * 1000, "levels deep"),
        ("2^" * 1000 + "2", "levels deep"),
    ],
    ids=lambda text: text[:20],
)
def test_a_bad_expression_gets_a_clear_error(text: str, error: str) -> None:
    with pytest.raises(CommandError) as raised:
        parse_expression(text.encode()).evaluate(ROW)
    assert error in raised.value.line


@pytest.mark.slow
def test_any_operands_give_a_value_or_an_error() -> None:
    rng = Random(1)
    leaves = [
        "0",
        "-1",
        "0.5",
        "1e308",
        "inf",
        "(0/0)",
        "''",
        "'%'",
        "'%Y%Y'",
        "@s",
        "@absent",
        "split(@s)",
    ]

    def expression(depth: int) -> str:
        if not depth:
            return rng.choice(leaves)
        if rng.random() < 0.4:
            sign = rng.choice(["+", "*", "/", "%", "^", "<", "==", "&&"])
            return f"({expression(depth - 1)}){sign}({expression(depth - 1)})"
        name, function = rng.choice([*FUNCTIONS.items()])
        count = rng.randint(function.least, min(function.most, 4))
        return f"{name.decode()}({','.join(expression(depth - 1) for _ in range(count))})"

    values = 0
    for _ in range(scaled(3000, 200_000)):
        try:
            as_text(parse_expression(expression(rng.randint(1, 2)).encode()).evaluate(ROW))
        except CommandError:
            continue
        values += 1
    assert values > 1000
