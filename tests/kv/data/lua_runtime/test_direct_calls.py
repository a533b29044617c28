"""Calls from Lua that bypass lupa behave as those through it."""

import os
import subprocess
import sys
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path

import msgpack
import pytest

from compiling.compiler import missing_tool
from compiling.toolchain import c_compiler, include_options
from rafter_kv.compilation import is_compiled
from rafter_kv.data.lua_runtime import direct_calls
from rafter_kv.data.lua_runtime.interpreter import Interpreter
from rafter_kv.data.lua_runtime.runtime import ScriptCalls, load_script
from tests.fuzz.direct_calls import compare, exhaust_memory

ROOT = Path(__file__).parents[4]
compiled = pytest.mark.skipif(not is_compiled(), reason="only a compiled build has direct calls")


def test_a_compiled_build_calls_directly():
    assert bool(Interpreter().direct_functions) == is_compiled()


def test_a_library_without_the_functions_of_lua_is_left_alone():
    assert direct_calls.attach(msgpack._cmsgpack.__file__, 0, 1, {"call": len}) is None
    assert direct_calls.attach("no such file", 0, 1, {"call": len}) is None


@compiled
def test_generated_scripts_end_as_they_do_through_lupa():
    compare(range(150))


@pytest.mark.parametrize("answer", [1, b"text", "+OK", [b"a"]])
def test_endless_recursion_with_calls_is_a_stack_overflow_of_the_script(answer):
    class Answering(ScriptCalls):
        count = 0

        def call(self, command):
            self.count += 1
            return answer

    program = load_script(b"local function f() redis.call('c') return 1 + f() end return f()")
    interpreter = Interpreter()
    for calls in (Answering(), Answering()):
        assert interpreter.run(program, [], [], calls).startswith(
            "-ERR user_script:1: stack overflow script: "
        )
        assert 16_000 < calls.count <= 20_000


@compiled
def test_a_result_for_which_lua_has_no_memory_is_reported_and_released():
    exhaust_memory()


@compiled
@pytest.mark.slow
def test_a_million_calls_leak_nothing():
    class Answering(ScriptCalls):
        def call(self, command):
            return [[command[1], None, 1 << 40], "+OK", "-ERR no", [[b"x"]]][int(command[2]) % 4]

    interpreter, calls = Interpreter(), Answering()
    program = load_script(
        b"for i = 1, 500 do redis.pcall('c', ARGV[1] .. i, i + 1000, 0.5) "
        b"redis.pcall('c', {i, {'a'}, type}) cmsgpack.unpack(ARGV[2]) end return {1, {'a', 2.5}}"
    )
    packed = msgpack.packb({"a": [1, "text"]})

    def blocks_after(runs):
        for run in range(runs):
            assert interpreter.run(program, [], [b"%d" % run, packed], calls) == [1, [b"a", 2]]
        interpreter.collect()
        assert interpreter.is_small()
        return sys.getallocatedblocks()

    before = blocks_after(100)
    assert blocks_after(1000) - before < 2000


@pytest.mark.slow
@pytest.mark.skipif(bool(missing_tool()), reason=missing_tool())
def test_address_sanitizer_finds_no_fault(tmp_path):
    asked = [*c_compiler(), "-print-file-name=libasan.so"]
    sanitizer = subprocess.check_output(asked, text=True).strip()
    if not os.path.isabs(sanitizer):
        pytest.skip("the compiler has no AddressSanitizer")
    library = tmp_path / f"direct_calls{EXTENSION_SUFFIXES[0]}"
    options = ["-fsanitize=address,undefined", "-fno-sanitize-recover=all", "-Wall", "-Werror"]
    source = ROOT / "rafter_kv/data/lua_runtime/direct_calls.c"
    shared = ["-g", "-fPIC", "-shared", *include_options(()), source, "-o", library]
    subprocess.run([*c_compiler(), *options, *shared], check=True)
    settings = {
        "LD_PRELOAD": sanitizer,
        "ASAN_OPTIONS": "detect_leaks=0",  # Python does not free everything at its end
        "PYTHONMALLOC": "malloc",
    }
    fuzz = ["tests.fuzz.direct_calls", "--scripts", "500", "--seed", "0", "--library", library]
    subprocess.run([sys.executable, "-m", *fuzz], env=os.environ | settings, cwd=ROOT, check=True)
