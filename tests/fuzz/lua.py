"""Fuzz the Lua bridge with generated scripts, under a memory cap.

    python -m tests.fuzz.lua {runtime,level1} [--scripts 10000] [--seed N] [--verbose]

No script may crash or hang the process, raise anything but ScriptStopped, or give a reply that
cannot be sent. At level 1, two replicas must also agree. With --verbose each script is printed
before it runs, so the last one is the cause of a crash.
"""

import argparse
import faulthandler
import random
import resource
import sys

import msgpack

from rafter_kv.data.lua_runtime.runtime import ScriptStopped, load_script
from rafter_kv.resp.reply_encoding import encode
from rafter_kv.results import (
    CommandError,
    LongResult,
    Result,
)
from tests.fuzz.lua_scripts import COSTLY_STATEMENTS, UNCOUNTED_STATEMENTS, generate
from tests.kv.data.lua_runtime.kit import NOW_MS, Group
from tests.kv.data.lua_runtime.runtime_kit import run, run_with_data

ADDRESS_SPACE_BYTES = 2 << 30
HANG_SECONDS = 60


def check_runtime(script: bytes) -> None:
    try:
        _sent(run_with_data(load_script(script), [b"key"], [b"1", b"x"], NOW_MS, ticks_max=200))
    except (CommandError, ScriptStopped) as error:
        _sent(error.line)
    assert run("return {redis.call('a'), cjson.encode({{}}), false}") == [1, b"[{}]", None]


def check_level1(script: bytes) -> None:
    assert apply_level1(script) == apply_level1(script)


def apply_level1(script: bytes) -> tuple[bytes, int]:
    """Return the reply and the state hash of a new replica."""
    group = Group()
    group.machines[0].scripts.steps_max = 1_000_000
    result = group.run("EVAL", script, 1, "key", "1", "x")
    whole = result.whole() if isinstance(result, LongResult) else result
    return _sent(whole), group.machines[0].hash()


def _sent(result: Result) -> bytes:
    received = msgpack.unpackb(msgpack.packb(result))
    return encode(received, 2) + encode(received, 3)


TARGETS = {
    "runtime": (check_runtime, COSTLY_STATEMENTS + UNCOUNTED_STATEMENTS),
    "level1": (check_level1, COSTLY_STATEMENTS),
}


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.fuzz.lua")
    parser.add_argument("target", choices=TARGETS)
    parser.add_argument("--scripts", type=int, default=10_000)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    parser.add_argument("--verbose", action="store_true")
    options = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_AS, (ADDRESS_SPACE_BYTES, ADDRESS_SPACE_BYTES))
    faulthandler.enable()
    sys.stderr.write(f"seed {options.seed}\n")
    check, rare_statements = TARGETS[options.target]
    for seed in range(options.seed, options.seed + options.scripts):
        script = generate(random.Random(seed), rare_statements)
        described = f"seed {seed}: {script.decode()}"
        if options.verbose:
            sys.stderr.write(f"{described}\n")
        faulthandler.dump_traceback_later(HANG_SECONDS, exit=True)
        try:
            check(script)
        except Exception as error:
            error.add_note(described)
            raise


if __name__ == "__main__":
    main()
