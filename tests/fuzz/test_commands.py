"""A short, seeded run of the data command fuzzer."""

import subprocess
import sys
from pathlib import Path


def test_extreme_arguments_stop_no_replica() -> None:
    command = [sys.executable, "-m", "tests.fuzz.commands", "--logs=150", "--seed=1"]
    process = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, text=True)
    assert process.returncode == 0, process.stderr[-5000:]
