"""What passes between a script and the server."""

import pytest
from greenlet import GreenletExit

from rafter_kv.data.lua_runtime import meter
from rafter_kv.data.lua_runtime.runtime import ScriptStopped
from tests.kv.data.lua_runtime.runtime_kit import Calls, run


class Restart(ScriptStopped):
    pass


@pytest.mark.slow
@pytest.mark.parametrize("kind", [Restart, GreenletExit, ValueError])
@pytest.mark.parametrize("action", ["redis.pcall('a')", "while true do end"])
@pytest.mark.parametrize(
    "catcher",
    [
        "f()",
        "pcall(pcall, f)",
        "xpcall(f, function() while true do end end)",
        "xpcall(error, f)",
        "coroutine.resume(coroutine.create(f))",
        "pcall(coroutine.wrap(function() pcall(f) end))",
        "pcall(load, f)",
        "pcall(table.sort, {1, 2}, f)",
    ],
)
def test_a_script_cannot_catch_what_the_server_raises(
    kind: type[BaseException], action: str, catcher: str
) -> None:
    raised: list[BaseException] = []

    class Raising(Calls):
        def call(self, command: list[bytes]) -> None:
            self.tick()

        def tick(self) -> None:
            raised.append(kind("-ERR stop"))
            raise raised[-1]

    with pytest.raises(kind) as caught:
        run(f"local function f() {action} end while true do {catcher} end", calls=Raising())
    assert raised == [caught.value]
    assert run("return redis.call('a', 'b')") == 2


def test_a_command_takes_as_many_arguments_as_unpack_returns() -> None:
    calls = Calls()
    script = "local t = {} for i = 1, ARGV[1] do t[i] = i end return redis.call('x', unpack(t))"
    assert run(script, b"7999", calls=calls) == 8000
    assert calls.commands == [[b"x", *(b"%d" % number for number in range(1, 8000))]]
    with pytest.raises(ScriptStopped, match="too many results to unpack"):
        run(script, b"8000")


def test_the_server_runs_while_strings_with_zero_bytes_are_sorted() -> None:
    calls: Calls = Calls(lambda _: calls.ticks)
    texts = [bytes(60) + b"%04d" % min(at, 2048 - at) for at in range(2048)]
    script = "local before = redis.call('x') table.sort(ARGV) return redis.call('x') - before"
    ticks = run(script, *texts, calls=calls)
    assert isinstance(ticks, int)
    assert ticks > 5


def test_each_copy_of_an_argument_counts_as_memory() -> None:
    with pytest.raises(ScriptStopped, match="memory"):
        run("local s, t = ('x'):rep(1e6), {} for i = 1, 5000 do t[i] = s end redis.call(unpack(t))")


def test_the_server_provides_the_log_the_seed_and_permissions() -> None:
    lines: list[tuple[int, bytes]] = []

    class Server(Calls):
        def log(self, level: int, text: bytes) -> None:
            lines.append((level, text))

        def seed(self) -> int:
            return (1 << 70) + 5

        def is_permitted(self, command: list[bytes]) -> bool | str:
            return False if command == [b"get"] else "-ERR unknown"

    drawn = run("redis.log(3, 'a', 1) return math.random(1e9)", calls=Server())
    assert drawn == run("math.randomseed(5) return math.random(1e9)")
    assert lines == [(3, b"a 1")]
    assert run("return redis.acl_check_cmd('get') == false", calls=Server()) == 1
    assert str(run("redis.acl_check_cmd('x')", calls=Server())).startswith("-ERR unknown")


def test_a_collection_at_the_end_of_the_stack_stops_the_script(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    # An interrupt would fail the deepest call, and the one above it has room for the collection.
    ticker = vars(meter)["_ticker"]
    ticker.stop()
    monkeypatch.setattr(ticker, "_is_wanted", True)
    calls = Calls(lambda _: bytes(100 << 20))
    with pytest.raises(ScriptStopped, match="stack overflow"):
        run("local function f() pcall(f) redis.call('x') end f()", calls=calls)
