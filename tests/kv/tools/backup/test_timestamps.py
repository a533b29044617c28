"""Moments as people write them."""

from __future__ import annotations

import time
from collections.abc import Iterator

import click
import pytest

from rafter_kv.tools.backup.timestamps import Timestamp, exact_text, timestamp_text

HALF_PAST_TWO_MS = 1_797_777_000_000


@pytest.fixture(autouse=True)
def _in_vienna(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setenv("TZ", "Europe/Vienna")
    time.tzset()
    yield
    monkeypatch.undo()
    time.tzset()


@pytest.mark.parametrize(
    "text",
    [
        "2026-12-20T15:30:00",
        "2026-12-20 15:30",
        " 20261220T153000 ",
        "2026-12-20T14:30:00Z",
        "2026-12-20T14:30:00.000+00:00",
        "2026-12-20T09:30:00-05:00",
        "1797777000",
        "1797777000.0",
    ],
)
def test_local_times_those_with_an_offset_and_unix_times_are_understood(text: str) -> None:
    assert Timestamp().convert(text, None, None) == HALF_PAST_TWO_MS
    assert timestamp_text(HALF_PAST_TWO_MS) == "2026-12-20 14:30:00 UTC"


def test_parts_of_a_second_and_days_count() -> None:
    assert Timestamp().convert("1797777000.25", None, None) == HALF_PAST_TWO_MS + 250
    day_ms = Timestamp().convert("2026-12-20", None, None)
    assert day_ms == Timestamp().convert("20261220", None, None) == 1_797_721_200_000


@pytest.mark.parametrize(
    "text",
    ["", "yesterday", "14:30", "2026-13-01", "12", "1e9", "2026-12-20T25:00", "9" * 18, "9" * 400],
)
def test_an_invalid_time_is_refused_with_examples(text: str) -> None:
    with pytest.raises(click.BadParameter, match="is not a valid time: use 2026-12-20T14:30:00"):
        Timestamp().convert(text, None, None)


def test_unix_milliseconds_are_refused_and_not_taken_for_the_far_future() -> None:
    with pytest.raises(click.BadParameter, match="a Unix time in seconds"):
        Timestamp().convert(str(HALF_PAST_TWO_MS), None, None)


def test_a_unix_time_names_each_millisecond_exactly() -> None:
    for point_ms in range(HALF_PAST_TWO_MS, HALF_PAST_TWO_MS + 1000):
        assert Timestamp().convert(str(point_ms / 1000), None, None) == point_ms


def test_every_printed_time_is_accepted_and_includes_its_restore_point() -> None:
    point_ms = HALF_PAST_TWO_MS + 7
    assert Timestamp().convert(exact_text(point_ms), None, None) == point_ms
    assert Timestamp().convert("20261220T143000.007Z", None, None) == point_ms
    assert Timestamp().convert(timestamp_text(point_ms), None, None) == HALF_PAST_TWO_MS + 999
