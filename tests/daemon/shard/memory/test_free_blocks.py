"""Freed memory returns to the system in small steps."""

import platform
import subprocess
import sys

import pytest

_PROGRAM = """
import itertools, mmap
from rafterd.multiraft.heap import HeapTrimmer
from rafterd.shard.memory.interpreter import prepare_process

def resident_bytes():
    with open("/proc/self/statm") as file:
        return int(file.read().split()[1]) * mmap.PAGESIZE

prepare_process()
blocks = [b"x" * size for size in [4096] * 25_000]
kept = blocks[15_000::500]
del blocks
trimmer = HeapTrimmer(resident_bytes, now_seconds=itertools.count().__next__)
calls = [lambda: trimmer.poll(calls.append)]
while calls:
    before = resident_bytes()
    calls.pop()()
    print(before - resident_bytes())
    kept.append(bytearray(kept[0]))
assert all(each == b"x" * 4096 for each in kept)
"""


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="only glibc's heap is trimmed")
def test_no_loop_iteration_returns_much_of_a_large_deleted_value() -> None:
    released = [*map(int, subprocess.check_output([sys.executable, "-c", _PROGRAM]).split())]
    assert sum(released) > 80 << 20
    assert max(released) < 32 << 20
