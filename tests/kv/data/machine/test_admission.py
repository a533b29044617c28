"""The leader keeps short commands out of the log if they would cost every replica too much."""

from typing import Any

import pytest

from tests.daemon.service_bench import Bench
from tests.kv.data.machine.budgets import BITMAPS, refusals, repeated


def results_of(bench: Bench, *lines: str) -> Any:
    bench.submit("batch", *lines)
    bench.turn()
    bench.acknowledge()
    return bench.taken()[-1][2]


def test_new_bitmaps_beyond_the_limit_are_refused_and_existing_ones_are_free() -> None:
    bench = Bench().lead()
    results = results_of(bench, *BITMAPS, "SETBIT small 9 1", "DBSIZE")
    assert all("more than 1 GiB" in result for result in results[64:70])
    assert results[70:] == [0, 65]
    assert results_of(bench, *BITMAPS) == [1] * 64 + [0] * 6


def test_copies_of_a_value_that_is_not_applied_yet_are_counted() -> None:
    bench = Bench().lead()
    bench.submit("source", BITMAPS[0])
    assert "more than 1 GiB" in results_of(bench, *repeated("COPY k0 c#"))[-1]


def test_a_transaction_is_refused_as_a_whole_unless_it_is_decided() -> None:
    whole = refusals("RAFTER.TOGETHER", *BITMAPS)
    assert [error.split()[0] for error in whole] == ["-EXECABORT"] * 71
    assert refusals("SET a 1", "RAFTER.TRANSACTION 70", *BITMAPS, "SET b 1") == whole
    assert not refusals("RAFTER.TOGETHER", "RAFTER.FINISH 1 1", *BITMAPS)


@pytest.mark.parametrize("read", ["XREAD", "XREADGROUP GROUP g c"])
def test_a_stream_may_be_named_only_a_few_times(read: str) -> None:
    assert "more than 16 times" in refusals(f"{read} STREAMS" + " k" * 17 + " 0" * 17)[0]
    assert not refusals(f"{read} STREAMS j" + " k" * 16 + " 0" * 17)


@pytest.mark.parametrize("read", ["KEYS", "SCAN 0 MATCH", "SSCAN k 0 MATCH"])
def test_a_long_wildcard_pattern_stays_out_of_the_log(read: str) -> None:
    assert "pattern is longer" in refusals("RAFTER.TOGETHER", f"{read} *{'a?' * 3000}*")[0]
    assert not refusals("RAFTER.TOGETHER", f"{read} *{'ab' * 3000}*")
