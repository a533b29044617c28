"""Every replica stops a batch from storing more once its results are too large."""

import pytest

from rafter_core.slices import finish
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.machine.store_budget import TOO_MUCH_STORED
from tests.kv.data.machine.budgets import MEBIBYTE, apply, entry, results_of

SOURCES = (b"SET w1 " + MEBIBYTE, b"RPUSH l" + b" 1" * 1100, b"SADD small a")
STORE = b"SORT l GET w* STORE "
"""Stores 1.1 GiB, in elements that share one string."""


def repeated(lines: bytes, count: int) -> list[bytes]:
    return [line for at in range(count) for line in lines.replace(b"#", b"%d" % at).split(b";")]


@pytest.mark.slow
@pytest.mark.parametrize(
    "lines",
    [
        STORE + b"d#",
        b"SORT l LIMIT 0 1000 BY x GET w* STORE d#",
        b"COPY first d#",
        b"COPY first d# DB 1",
        b"RENAME first d#;" + STORE + b"first",
    ],
)
def test_the_store_that_crosses_the_limit_is_the_last(lines: bytes) -> None:
    results = results_of(*SOURCES, STORE + b"first", *repeated(lines, 2))
    assert results.index(TOO_MUCH_STORED) == len(results) - 1


@pytest.mark.slow
@pytest.mark.parametrize(
    "line", [b"SINTERSTORE d s s", b"SDIFFSTORE d s small", b"ZRANGESTORE d z 0 0"]
)
def test_beyond_the_limit_only_small_sources_are_stored(line: bytes) -> None:
    large = b"SADD s " + MEBIBYTE, b"ZADD z 1 " + MEBIBYTE
    others = b"EXISTS d", b"SINTERSTORE d small", b"SORT small ALPHA"
    results = results_of(*SOURCES, *large, *repeated(STORE + b"d#", 2), line, *others)
    assert results[-4:] == [TOO_MUCH_STORED, 0, 1, [b"a"]]


@pytest.mark.slow
@pytest.mark.parametrize("rest", [b"d", b"d#;DEL d#", b"d#;RENAME d# final"])
def test_results_that_are_replaced_or_deleted_do_not_add_up(rest: bytes) -> None:
    assert TOO_MUCH_STORED not in results_of(*SOURCES, *repeated(STORE + rest, 4))


def test_each_batch_has_its_own_budget_however_it_is_applied() -> None:
    at_once, in_slices = KeyValueMachine(), KeyValueMachine()
    for sequence in (1, 2):
        stores = repeated(STORE + b"d%d#" % sequence, 3)
        update = entry(b"DEL l", *SOURCES, *stores, sequence=sequence)
        results = apply(at_once, update).results
        assert results[-3:] == [1100, 1100, TOO_MUCH_STORED]
        assert finish(in_slices.update_incrementally(update))[0].results == results
