"""Sets, beside a real redis-server."""

from collections.abc import Sequence

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from rafter_core.sessions.batch import Batch, pack_payload
from rafter_core.state_machine import Update
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.results import PagedArray, Result
from tests.differential.sets import COMMAND
from tests.kv.differential import Pair


@pytest.mark.slow
@settings(max_examples=250, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.lists(COMMAND, min_size=5, max_size=40))
def test_sets_answer_as_those_of_redis(pair: Pair, commands: list[tuple[bytes, ...]]) -> None:
    pair.clear()
    pair.run([[b"SADD", b"s", b"a", b"b", b"1"], [b"SADD", b"t", b"b", b"1", b"2"], *commands])
    pair.run([[b"SMEMBERS", key] for key in (b"s", b"t", b"u", b"none")])


def test_spop_removes_random_members(pair: Pair) -> None:
    pair.clear()
    names = [b"m%d" % number for number in range(2000)]
    pair.ours([b"SADD", b"s", *names])
    first = pair.ours([b"SPOP", b"s"])
    some = pair.ours([b"SPOP", b"s", b"100"])
    most = pair.ours([b"SPOP", b"s", b"1500"])
    rest = pair.ours([b"SMEMBERS", b"s"])
    assert isinstance(some, list)
    assert isinstance(most, list)
    assert isinstance(rest, list)
    assert (len(some), len(most), len(rest)) == (101, 1501, 400)
    assert sorted(map(repr, [first, *some[1:], *most[1:], *rest[1:]])) == sorted(map(repr, names))
    assert some[1:] != names[:100]


def apply(machine: KeyValueMachine, index: int, *commands: Sequence[bytes]) -> list[Result]:
    """Apply one entry of the log."""
    payload = pack_payload(1, [Batch(1, 7, index, index, commands)])
    (outcomes,) = machine.update([Update(index, payload, None)])
    assert isinstance(outcomes, list)
    results: list[Result] = outcomes[0].results
    return results


def members(popped: Result) -> list[Result]:
    """Return the list that a result is or, if it is long, stands for."""
    whole = popped.whole() if isinstance(popped, PagedArray) else popped
    assert isinstance(whole, list)
    return whole


@pytest.mark.slow
def test_replicas_pop_the_same_members_despite_a_concurrent_snapshot() -> None:
    machine, other = KeyValueMachine(), KeyValueMachine()
    apply(machine, 1, [b"SADD", b"s", *(b"m%d" % number for number in range(30_000))])
    apply(machine, 2, [b"SPOP", b"s", b"9000"])
    before = machine.hash()
    chunks = machine.save_snapshot(machine.prepare_snapshot())
    pops = [[b"SPOP", b"s", b"%d" % count] for count in (1, 1, 7, 900, 10_000)]
    image = [next(chunks)]
    popped = apply(machine, 3, *pops)
    image += chunks
    other.recover_from_snapshot(image)
    assert other.hash() == before
    assert [*map(members, apply(other, 3, *pops))] == [*map(members, popped)]
    assert popped[0] != popped[1]
    assert other.hash() == machine.hash() != before


def test_random_members_are_existing_members(pair: Pair) -> None:
    pair.clear()
    pair.ours([b"SADD", b"s", b"a", b"b", b"c"])
    assert {pair.ours([b"SRANDMEMBER", b"s"]) for _ in range(100)} == {b"a", b"b", b"c"}
    repeated = pair.ours([b"SRANDMEMBER", b"s", b"-100"])
    assert isinstance(repeated, list)
    assert len(repeated) == 100
    assert set(repeated) == {b"a", b"b", b"c"}


@pytest.mark.slow
@pytest.mark.parametrize("sizes", [(5000, 4000, 10), (10, 5000), (3000, 2999, 2998)])
def test_large_sets_are_combined_as_in_redis(pair: Pair, sizes: tuple[int, ...]) -> None:
    pair.clear()
    keys = [b"s%d" % at for at in range(len(sizes))]
    pair.run(
        [
            [b"SADD", key, *(b"%d" % (number * (at + 1)) for number in range(size))]
            for at, (key, size) in enumerate(zip(keys, sizes, strict=True))
        ]
    )
    pair.run([[name, *keys] for name in (b"SINTER", b"SUNION", b"SDIFF")])
    pair.run([[name, b"new", *keys] for name in (b"SINTERSTORE", b"SUNIONSTORE", b"SDIFFSTORE")])
    pair.run([[b"SMEMBERS", b"new"]])
