"""A short, seeded run of the Lua fuzzer."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.scale import scaled


@pytest.mark.parametrize("target", ["runtime", "level1"])
def test_generated_scripts_break_nothing(target: str) -> None:
    scripts = f"--scripts={scaled(80, 300)}"
    command = [sys.executable, "-m", "tests.fuzz.lua", target, scripts, "--seed=1"]
    process = subprocess.run(
        [*command, "--verbose"], cwd=Path(__file__).parents[2], capture_output=True, text=True
    )
    assert process.returncode == 0, process.stderr[-5000:]
