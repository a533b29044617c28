import os
import platform
import subprocess
import sys

import pytest

PROGRAM = """
from rafterd.shard.memory.interpreter import prepare_process

def resident_mib():
    return int(open("/proc/self/statm").read().split()[1]) >> 8

prepare_process()
values = [b"v" * ({mib} << 20) for _ in range(64 // {mib})]
before = resident_mib()
values.clear()
print(before - resident_mib())
"""

SMALL_BLOCKS = """
import ctypes
from rafterd.shard.memory.interpreter import prepare_process

class Information(ctypes.Structure):
    _fields_ = [("figures", ctypes.c_int * 10)]

libc = ctypes.CDLL(None)
libc.malloc.restype, libc.mallinfo.restype = ctypes.c_void_p, Information
prepare_process()
for block in [libc.malloc(64) for _ in range(200)]:
    libc.free(ctypes.c_void_p(block))
print(libc.mallinfo().figures[2])  # smblks
"""

MANY_TURNS = """
import gc
from rafter_core.slices import look_through_new_objects
from rafterd.shard.memory.interpreter import set_objects_aside

set_objects_aside()
before = gc.get_stats()[2]["collections"]
for _ in range(11_000_000):
    look_through_new_objects()
values = [[] for _ in range(200_000)]
print(gc.get_stats()[2]["collections"] - before)
"""

pytestmark = pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="there is no glibc")


def mib_given_back(block_mib: int = 1, **environment: str) -> int:
    command = [sys.executable, "-c", PROGRAM.format(mib=block_mib)]
    return int(subprocess.check_output(command, env=os.environ | environment))


@pytest.mark.slow
@pytest.mark.parametrize("block_mib", [1, 64])
def test_a_shard_keeps_the_memory_that_it_frees(block_mib: int) -> None:
    assert mib_given_back(block_mib) <= 1


def test_no_small_blocks_wait_to_be_joined() -> None:
    assert int(subprocess.check_output([sys.executable, "-c", SMALL_BLOCKS])) == 0


@pytest.mark.slow
def test_the_environment_can_have_the_memory_given_back() -> None:
    assert mib_given_back(MALLOC_TRIM_THRESHOLD_="131072") >= 60


@pytest.mark.slow
def test_long_incremental_work_triggers_no_full_garbage_collection() -> None:
    assert int(subprocess.check_output([sys.executable, "-c", MANY_TURNS])) == 0
