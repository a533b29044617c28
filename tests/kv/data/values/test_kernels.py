"""Replicas with and without numpy must agree."""

import random
import subprocess
import sys

import pytest

from rafter_kv.data.values import numpy_kernels
from rafter_kv.data.values.kernels import KERNELS
from rafter_kv.data.values.long_string import LongString
from tests.kv.data.json.kit import Documents

PROGRAM = """
import resource, sys, threading
from rafter_kv.data.values.kernels import KERNELS
from tests.kv.data.json.kit import Documents

def is_loaded_after(*lines):
    for line in lines * 150:
        run(line)
    may_import.set()
    for thread in threading.enumerate()[1:]:
        thread.join()
    may_import.clear()
    return KERNELS.module is not None

may_import, run = threading.Event(), Documents().run
sys.addaudithook(lambda name, args: name == "import" and args[0] == "numpy" and may_import.wait())
run("MSET short", b"x" * 4000, "long", b"x" * 10_000)
assert not is_loaded_after("BITCOUNT short", "BITOP NOT b short", "PFADD h a", "PFCOUNT h h")
assert "numpy" not in sys.modules
exec(sys.argv[1])
print(is_loaded_after("BITCOUNT long"), run("BITCOUNT long"))
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    "obstacle",
    ["", "sys.modules['numpy'] = None", "resource.setrlimit(resource.RLIMIT_AS, (1 << 40,) * 2)"],
)
def test_numpy_is_loaded_on_demand_and_no_command_waits_for_it(obstacle: str) -> None:
    words = [sys.executable, "-c", PROGRAM, obstacle]
    output = subprocess.check_output(words, stderr=subprocess.STDOUT, text=True, timeout=100)
    assert output == f"{not obstacle} 40000\n"


def use(monkeypatch, module) -> None:
    monkeypatch.setattr(KERNELS, "module", module)
    monkeypatch.setattr(KERNELS, "load", lambda: None)
    monkeypatch.setattr(KERNELS, "_plain_bytes", 0)


@pytest.mark.parametrize("module", [None, numpy_kernels])
@pytest.mark.parametrize("length", [4095, 4096, 40_001, 600_003])
def test_long_bitmaps_behave_like_integers(monkeypatch, module, length: int) -> None:
    use(monkeypatch, module)
    draw, keys = random.Random(length), Documents()
    texts = [draw.randbytes(length), draw.randbytes(length // 3), b"\7".rjust(length - 9, b"\0")]
    a, b, c = numbers = [int.from_bytes(text.ljust(length, b"\0")) for text in texts]
    wanted = {
        "AND d a b": a & b, "AND d a none": 0, "OR d b a c": a | b | c, "XOR d a b c": a ^ b ^ c,
        "NOT d a": a ^ (1 << 8 * length) - 1, "DIFF d a b c": a & ~(b | c), "ONE d a": a,
        "DIFF1 d b a c": (a | c) & ~b, "ANDOR d a b c": a & (b | c),
        "ONE d a b c": (a ^ b ^ c) & ~(a & b & c), "XOR d" + " a" * 35: a,
    }  # fmt: skip
    for form in (bytes, LongString):
        for key, text, number in zip("abc", texts, numbers, strict=True):
            keys.keyspace.put(key.encode(), form(text))
            assert keys.run(f"BITCOUNT {key}") == number.bit_count()
            inner = int.from_bytes(text[3:]) >> 2
            assert keys.run(f"BITCOUNT {key} 24 -3 BIT") == inner.bit_count()
        for line, number in wanted.items():
            assert keys.run(f"BITOP {line}") == length
            assert keys.keyspace.get(b"d", 0) == number.to_bytes(length), line
