"""HyperLogLogs, beside a real redis-server: the same estimates out of the same bytes."""

from typing import cast

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from rafter_kv.data.commands.hyperloglog import pfadd, pfcount, pfmerge
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.registers import EMPTY
from rafter_kv.data.values.sparse_registers import REGISTERS
from rafter_kv.results import OK, LongCommand, is_error
from tests.differential.hyperloglog import COMMAND, CORRUPT
from tests.kv.differential import Pair


@pytest.mark.slow
@settings(max_examples=60, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.lists(COMMAND, min_size=5, max_size=15))
def test_equal_commands_leave_equal_bytes(pair: Pair, commands: list[tuple[bytes, ...]]) -> None:
    pair.clear()
    pair.run([[b"HSET", b"hash", b"f", b"v"], [b"SET", b"text", b"x"]])
    for command in commands:
        pair.run([command, [b"GET", command[1]]])
    # Redis keeps an estimate that it has made in the value, so no bytes are compared from here on.
    keys = [b"a", b"b", b"c"]
    pair.run([[b"PFCOUNT", key] for key in keys])
    pair.run([[b"PFCOUNT", *keys], [b"PFCOUNT", b"a", b"hash"], [b"PFCOUNT", b"none", b"text"]])
    pair.run([[b"PFADD", b"a", b"new"], [b"PFCOUNT", b"a"], [b"PFMERGE", b"b", b"a"]])
    pair.run([[b"PFCOUNT", b"b"]])


@pytest.mark.slow
@pytest.mark.parametrize("count", [0, 1, 100, 2000, 20_000, 100_000])
def test_estimates_are_those_of_redis(pair: Pair, count: int) -> None:
    pair.clear()
    for begin in range(0, count, 5000):
        elements = [b"element:%d" % number for number in range(begin, min(count, begin + 5000))]
        pair.run([[b"PFADD", b"a", *elements]])
    pair.run([[b"GET", b"a"], [b"PFCOUNT", b"a"], [b"PFCOUNT", b"a", b"none"]])


@pytest.mark.parametrize("value", CORRUPT)
def test_invalid_hyperloglogs_are_refused_as_in_redis(pair: Pair, value: bytes) -> None:
    pair.clear()
    for command in ([b"PFADD", b"a", b"x"], [b"PFCOUNT", b"a"], [b"PFCOUNT", b"a", b"b"]):
        pair.run([[b"SET", b"a", value], command])
    pair.run([[b"SET", b"a", value], [b"PFMERGE", b"b", b"a"], [b"PFMERGE", b"a"]])


def test_the_cached_estimate_of_a_redis_value_is_used(pair: Pair) -> None:
    pair.clear()
    value = EMPTY[:8] + (12345).to_bytes(8, "little") + EMPTY[16:]
    pair.run([[b"SET", b"a", value], [b"PFCOUNT", b"a"], [b"PFCOUNT", b"a", b"none"]])
    pair.run([[b"PFADD", b"a", b"x"], [b"GET", b"a"], [b"PFCOUNT", b"a"]])


@pytest.mark.slow
@pytest.mark.parametrize("register", [63, 52, 51, 50, 47, 46])
def test_impossible_register_values_are_counted_as_in_redis(pair: Pair, register: int) -> None:
    pair.clear()
    registers = sum(register << 6 * index for index in range(REGISTERS))
    value = b"HYLL" + bytes(11) + b"\x80" + registers.to_bytes(REGISTERS * 6 // 8, "little")
    pair.run([[b"SET", b"a", value], [b"PFCOUNT", b"a"], [b"PFCOUNT", b"a", b"none"]])


@pytest.mark.slow
def test_many_changes_of_a_sparse_value_go_in_slices() -> None:
    keyspace = KeySpace()
    elements = [b"%d" % number for number in range(1200)]
    adding = pfadd(keyspace, [b"PFADD", b"a", *elements], 0)
    assert isinstance(adding, LongCommand)
    assert sum(1 for _ in adding.executed()) > 4  # after the part that ran inline
    merging = pfmerge(keyspace, [b"PFMERGE", b"b", b"a"], 0)
    assert isinstance(merging, LongCommand)
    assert sum(1 for _ in merging.executed()) > 30
    assert pfcount(keyspace, [b"PFCOUNT", b"b"], 0) == pytest.approx(1200, rel=0.02)
    assert pfadd(keyspace, [b"PFADD", b"a", elements[0]], 0) == 0


@pytest.mark.slow
def test_a_long_damaged_value_is_copied_for_few_elements_in_each_slice() -> None:
    keyspace = KeySpace()
    keyspace.replace(b"a", EMPTY[:16] + b"\x80" * (1 << 20))  # far more runs than registers
    adding = pfadd(keyspace, [b"PFADD", b"a", *(b"%d" % number for number in range(40))], 0)
    assert isinstance(adding, LongCommand)
    assert sum(1 for _ in adding.executed()) > 30


DENSE = EMPTY[:4] + b"\0" + EMPTY[5:16] + bytes(REGISTERS * 6 // 8)


def test_many_elements_are_added_to_a_dense_value_in_slices() -> None:
    keyspace = KeySpace()
    keyspace.replace(b"a", DENSE)
    adding = pfadd(keyspace, [b"PFADD", b"a", *(b"%d" % number for number in range(10_000))], 0)
    assert isinstance(adding, LongCommand)
    assert sum(1 for _ in adding.executed()) > 60
    assert pfcount(keyspace, [b"PFCOUNT", b"a"], 0) == pytest.approx(10_000, rel=0.02)


DAMAGE = st.lists(
    st.tuples(st.integers(16, 12_303), st.binary(min_size=1, max_size=40)), max_size=5
)


@pytest.mark.slow
@given(
    st.sampled_from([EMPTY, DENSE]),
    DAMAGE,
    st.lists(st.binary(max_size=4), max_size=20),
)
def test_any_stored_bytes_get_a_reply(
    value: bytes, damage: list[tuple[int, bytes]], elements: list[bytes]
) -> None:
    for at, written in damage:
        value = (value[:at] + written + value[at + len(written) :])[: len(DENSE)]
    keyspace = KeySpace()
    keyspace.put(b"a", value)
    for operation, arguments in (
        (pfcount, [b"PFCOUNT", b"a"]),
        (pfadd, [b"PFADD", b"a", *elements]),
        (pfmerge, [b"PFMERGE", b"b", b"a"]),
        (pfcount, [b"PFCOUNT", b"a", b"b"]),
    ):
        result = operation(keyspace, arguments, 0)
        if isinstance(result, LongCommand):
            result = result.whole()
        assert result == OK or is_error(result) or abs(cast("int", result)) <= 1 << 63
