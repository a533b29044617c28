import pytest

from rafter_kv.data.commands.stream_ids import (
    INVALID_ID,
    id_text,
    parse_bound,
    parse_id,
    parse_interval,
)
from rafter_kv.data.values.id_table import ID_MAX
from rafter_kv.results import CommandError


@pytest.mark.parametrize("text", [b"0-0", b"5-7", b"1700000000000-3", id_text(ID_MAX)])
def test_an_id_round_trips(text: bytes) -> None:
    assert id_text(parse_id(text)) == text


@pytest.mark.parametrize(
    "text",
    [b"", b"-", b"+", b"x", b"5-", b"-5", b"5-x", b"5-*", b"1-2-3", b"5 ", b"1_0", b"\xb2",
     b"18446744073709551616", b"0" * 128],
)  # fmt: skip
def test_an_invalid_id_is_refused(text: bytes) -> None:
    with pytest.raises(CommandError) as caught:
        parse_id(text)
    assert caught.value.line == INVALID_ID


def test_a_missing_sequence_defaults_by_the_side_of_the_range() -> None:
    assert parse_interval(b"5", b"5") == (parse_id(b"5-0"), parse_id(b"5-18446744073709551615"))
    assert parse_interval(b"-", b"+") == (0, ID_MAX)
    assert parse_bound(b"+") == ID_MAX


def test_an_open_interval_leaves_its_ends_out() -> None:
    assert parse_interval(b"(5-1", b"(6-0") == (
        parse_id(b"5-2"),
        parse_id(b"5-18446744073709551615"),
    )
    for wrong in ((b"(" + id_text(ID_MAX), b"+"), (b"-", b"(0-0")):
        with pytest.raises(CommandError, match="for the interval"):
            parse_interval(*wrong)
