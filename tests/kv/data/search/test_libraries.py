import subprocess
import sys
from pathlib import Path

import pytest

PROGRAM = """
import os, sys
import rafterd.shard.main
from rafter_kv.data.search.libraries import LIBRARIES
from rafter_kv.data.values.kernels import KERNELS
from rafter_core.slices import finish
from rafter_kv.results import CommandError
from tests.kv.data.slot_transfer.kit import Group

group = Group()
vector = "VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2"
assert group.run(f"FT.CREATE i SCHEMA t TEXT v {vector}") == "+OK"
assert not {"numpy", "pyroaring", "Stemmer"} & {*sys.modules}
if sys.argv[1] == "missing":
    sys.modules["pyroaring"] = None
elif sys.argv[1] != "present":
    sys.path.insert(0, sys.argv[1])
    KERNELS.load()
    assert group.run("SETBIT bits 99999 1") == 0 and group.run("BITOP NOT b bits") == 12500
try:
    finish(LIBRARIES.loading())
except CommandError as error:
    print(error.line)
LIBRARIES.start().join()
print(os.environ["OPENBLAS_NUM_THREADS"], "numpy" in sys.modules, group.run("HSET a t b"))
"""


def output(case: str) -> str:
    return subprocess.check_output([sys.executable, "-c", PROGRAM, case], text=True, timeout=100)


@pytest.mark.slow
def test_the_libraries_are_loaded_only_on_demand_and_without_a_thread_pool() -> None:
    assert output("present") == "1 True 1\n"


@pytest.mark.slow
def test_a_node_without_the_libraries_applies_entries_and_says_what_to_install() -> None:
    error, rest = output("missing").splitlines()
    assert "Install rafter[server]" in error
    assert rest.endswith(" 1")


@pytest.mark.slow
def test_a_node_whose_processor_cannot_run_numpy_survives_and_says_so(tmp_path: Path) -> None:
    (tmp_path / "numpy.py").write_text("import signal; signal.raise_signal(signal.SIGILL)")
    error, rest = output(str(tmp_path)).splitlines()
    assert "x86-64-v2" in error
    assert rest == "1 False 1"
