"""Compare the direct calls from Lua to Python with those through lupa, on generated scripts.

    python -m tests.fuzz.direct_calls [--scripts 10000] [--seed N] [--library FILE]

Both ways must give the same commands and the same reply or error. Commands answer with generated
results, or raise. Lua also gets too little memory for a result. `--library` names a build of
direct_calls.c to use instead of the installed one, such as one for AddressSanitizer.
"""

import argparse
import faulthandler
import importlib.util
import random
import re
import sys
from collections.abc import Callable
from typing import Any

import msgpack

from tests.fuzz.lua_scripts import NUMBERS, OTHERS, PRELUDE, STRINGS, generate

MODULE = "rafter_kv.data.lua_runtime.direct_calls"
NUMBERS_AT_EDGES = [0, -1, 7, 2**31, 2**53 - 1, 2**53, -(2**53), 2**63 - 1, -(2**63)]
VALUES = [
    *NUMBERS, *STRINGS, *OTHERS, "2^53 - 1", "-2^53", "-0.0", "ARGV[1]", "('x'):rep(64)",
    "('x'):rep(65)", "('x'):rep(65400)", "('x'):rep(66000)", "{1, nil, 3}", "{1, x = 2}",
    "{[2] = 2, [1] = 1}", "{{{{{{{{1}}}}}}}}", "{{{{{{{{{1}}}}}}}}}", "{true, false, 1.5, 'a'}",
    "setmetatable({1}, {__index = {2, 2}})", "{ok = 'fine'}", "{{err = 'bad'}}",
    "unpack({}, 1, 1100)",
]  # fmt: skip
CALLS = [
    "redis.call(%v)", "redis.pcall('c', %v, %v)", "redis.call('c', %v)", "redis.call('c')",
    "redis.pcall()", "cmsgpack.unpack(ARGV[2])", "cmsgpack.unpack(ARGV[3])", "{%v, %v}",
    "{pcall(redis.call, 'c', %v)}", "coroutine.wrap(function() return redis.call('c', %v) end)()",
    "(function() return redis.call('c') end)()", "redis.setresp(3)", "('x'):rep(2e7):len()",
]  # fmt: skip
SHOW = """
local function show(value, depth)
  if type(value) ~= 'table' or depth > 12 or value == _G then
    return type(value) .. tostring(value)
  end
  local parts = {#value}
  for key, item in pairs(value) do parts[#parts + 1] = show(key, 0) .. show(item, depth + 1) end
  return table.concat(parts, ' ')
end
"""
"""Shows what depends on how a table was built: its length and the order of its keys. That of the
globals depends on earlier scripts."""


def script_of(generator: random.Random) -> bytes:
    if generator.random() < 0.3:
        return generate(generator, [""])

    def call() -> str:
        return re.sub("%v", lambda _: generator.choice(VALUES), generator.choice(CALLS))

    shown = "".join(f"redis.pcall('show', show(({call()}), 0)) " for _ in range(3))
    return f"{PRELUDE}{SHOW}{shown}return {call()}".encode()


def document_of(generator: random.Random, depth: int) -> object:
    choice = generator.random()
    if depth and choice < 0.6:
        count = generator.choice((0, 1, 1, 1, 2, 3, 9)) if depth > 8 else generator.randrange(3)
        items = [document_of(generator, depth - 1) for _ in range(count)]
        return items if choice < 0.3 else {f"{generator.randrange(30)}": each for each in items}
    return generator.choice([None, None, True, False, 1.5, "", "a", 2**64 - 1, *NUMBERS_AT_EDGES])


def result_of(generator: random.Random, depth: int = 2) -> Any:
    if depth and generator.random() < 0.4:
        count = generator.choice((0, 1, 2, 4, 32, 34))
        if generator.random() < 0.3:  # a table as a key would be ordered by its address
            return [generator.choice("%~"), *(b"%d" % each for each in range(count & ~1))]
        inner = depth - 1 if count < 32 and generator.random() < 0.3 else 0
        return [result_of(generator, inner) for _ in range(count)]
    if generator.random() < 0.8:
        return generator.choice([None, b"", b"a\0b", b"y" * 40, b"z" * 70_000, *NUMBERS_AT_EDGES])
    return generator.choice(["+OK", "+é", "-ERR no", 1.5, True])


def outcome(interpreter: Any, script: bytes, seed: int) -> object:
    """Return the commands of a script and its end. Each run with a seed gets the same answers."""
    from rafter_kv.data.lua_runtime.runtime import ScriptStopped, load_script
    from rafter_kv.results import CommandError
    from tests.kv.data.lua_runtime.runtime_kit import Calls

    generator = random.Random(seed)
    packed = [msgpack.packb(document_of(generator, 10)) for _ in range(2)]

    def answer(_command: list[bytes]) -> Any:
        if generator.random() < 0.03:
            raise ScriptStopped("-ERR stopped")
        return result_of(generator)

    calls = Calls(answer, ticks_max=2000)
    try:
        arguments = [b"1", packed[0], packed[1][: generator.choice((None, -1))]]
        end = interpreter.run(load_script(script), [b"key"], arguments, calls)
    except (CommandError, ScriptStopped) as error:
        end = error.line
    if not interpreter.is_small():
        interpreter.collect()
    return re.sub(r"0x[0-9a-f]+", "0x", repr((calls.commands, end)))


def compare(seeds: range) -> None:
    from rafter_kv.data.lua_runtime.interpreter import Interpreter

    direct, through_lupa = Interpreter(), Interpreter(may_call_directly=False)
    assert direct.direct_functions, "direct_calls.c is not compiled"
    for seed in seeds:
        script = script_of(random.Random(seed))
        found, expected = outcome(direct, script, seed), outcome(through_lupa, script, seed)
        assert found == expected, f"seed {seed}: {script!r}\n{found:.2000}\n{expected:.2000}"


def exhaust_memory() -> None:
    """Have each allocation for a result fail in turn. No reference may be lost."""
    from lupa import lua51

    attach: Callable[..., object] = importlib.import_module(MODULE).attach
    lua = lua51.LuaRuntime(encoding=None, max_memory=0)
    address = lua.execute(
        "direct = {} debug.sethook(print, '', 1e9) "
        "for key, hooks in next, debug.getregistry() do "
        "if type(key) == 'userdata' then return tostring((next(hooks))):match('0x%x+') end end"
    )
    result = (b"a" * 100, [b"b" * 100, {b"c" * 100: b"d" * 100}], 1)

    def answer(arguments: list[Any]) -> object:
        lua.set_max_memory(lua.get_memory_used() + arguments[0])
        return result

    kept = attach(lua51.__file__, int(address, 16), 1 << 20, {"answer": answer})
    call = lua.eval("function(n) local t, failed = direct.answer(n) return failed or #t[1] end")
    before, found = sys.getrefcount(result), set()
    for spare_bytes in range(1, 2000, 7):
        found.add(call(spare_bytes))
        lua.set_max_memory(0)
        lua.gccollect()
    assert kept
    assert found == {True, 100}
    assert sys.getrefcount(result) == before


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.fuzz.direct_calls")
    parser.add_argument("--scripts", type=int, default=10_000)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    parser.add_argument("--library")
    options = parser.parse_args()
    faulthandler.enable()
    if options.library:  # before the runtime is imported
        spec = importlib.util.spec_from_file_location(MODULE, options.library)
        assert spec is not None
        assert spec.loader is not None
        sys.modules[MODULE] = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(sys.modules[MODULE])
    sys.stderr.write(f"seed {options.seed}\n")
    exhaust_memory()
    compare(range(options.seed, options.seed + options.scripts))


if __name__ == "__main__":
    main()
