"""Command results as Lua tables."""

import pytest

from rafter_kv.data.lua_runtime.runtime import ScriptStopped
from rafter_kv.results import MAP, SET, Result
from tests.kv.data.lua_runtime.runtime_kit import Calls, Spacious, run


@pytest.mark.parametrize(
    "result", [[b"a", 1, "+OK", "-ERR x", []], [MAP, b"a", [1.5]], [SET, b"a"]]
)
def test_a_resp3_result_passes_through_a_script_unchanged(result: Result) -> None:
    assert run("redis.setresp(3) return redis.call('x')", calls=Calls(lambda _: result)) == result


@pytest.mark.slow
def test_a_long_result_is_converted_with_ticks() -> None:
    calls = Calls(lambda _: [b"%d" % number for number in range(50_000)])
    assert run("return redis.call('x')[50000]", calls=calls) == b"49999"
    assert calls.ticks >= 50


@pytest.mark.slow
def test_a_result_that_does_not_fit_stops_the_script() -> None:
    calls = Calls(lambda _: [bytes([number]) * (10 << 20) for number in range(11)])
    with pytest.raises(ScriptStopped, match="memory"):
        run("pcall(redis.call, 'x')", calls=calls)


@pytest.mark.slow
def test_garbage_can_be_collected_in_the_middle_of_a_long_result() -> None:
    calls = Calls(lambda command: [bytes([n]) * (1 << 20) + command[0] for n in range(40)])
    assert run("local t for i = 1, 4 do t = redis.call(i) end return #t", calls=calls) == 40


@pytest.mark.slow
def test_a_table_may_double_by_more_than_the_reserve_of_the_allocator() -> None:
    calls = Spacious(lambda _: [SET, *[b"%d" % number for number in range(2_100_000)]])
    assert run("redis.setresp(3) return redis.call('x').set['2099999']", calls=calls) is True
