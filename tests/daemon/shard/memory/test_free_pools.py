"""Free pools between surviving objects leave the resident memory, and can be used again."""

import os
import subprocess
import sys

import pytest

from rafterd.shard.memory import free_pools

PROGRAM = """
import ctypes, mmap, runpy, sys

def size(field):
    with open("/proc/self/statm") as file:
        return int(file.read().split()[field]) * mmap.PAGESIZE

pools, kept = runpy.run_path(sys.argv[1])["FreePools"](lambda: size(0)), []
began = size(0), size(1)
for _ in range(int(sys.argv[2])):
    strings = []
    for _ in range(20):  # about a MiB each
        strings.append([b"%400d" % number for number in range(2300)])
        pools.poll()
    assert all(each == strings[0] for each in strings)
    kept += [each[7] for each in strings]
    del strings
    for _ in pools.parking():
        pass
for each in kept:  # MADV_COLLAPSE: what the kernel does in time, if huge pages are always on
    ctypes.CDLL(None).madvise(ctypes.c_void_p(id(each) >> 21 << 21), ctypes.c_size_t(2 << 20), 25)
assert set(kept) == {b"%400d" % 7}
print(size(0) - began[0] >> 20, size(1) - began[1] >> 20, pools.parked_bytes >> 20)
"""


def churn(rounds: int, allocator: str = "pymalloc") -> list[int]:
    """Return the MiB of new address space, of new resident memory, and of parked pools."""
    command = [sys.executable, "-c", PROGRAM, free_pools.__file__, str(rounds)]
    output = subprocess.check_output(command, env={**os.environ, "PYTHONMALLOC": allocator})
    return [*map(int, output.split())]


@pytest.mark.slow
def test_a_survivor_keeps_its_pool_resident_and_not_its_arena() -> None:
    mapped, resident, _ = churn(1)
    assert resident < 5 < 15 < mapped


@pytest.mark.slow
def test_parked_pools_are_used_again() -> None:
    mapped, resident, _ = churn(6)
    assert mapped < 60
    assert resident < 8


@pytest.mark.parametrize("allocator", ["malloc", "debug"])
def test_another_allocator_is_left_alone(allocator: str) -> None:
    assert churn(1, allocator)[2] == 0
