"""Runs the tests that need the sources of the product, where the others have compiled modules."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from rafter_kv.compilation import is_compiled

ROOT = Path(__file__).parents[1]
MARKED = re.compile(rb"mark\.interpreted")


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.skipif(not is_compiled(), reason="they run like all others")
@pytest.mark.parametrize("length", ["not long", pytest.param("long", marks=pytest.mark.long)])
def test_the_tests_that_need_interpreted_modules_pass(length: str) -> None:
    files = [path for path in ROOT.glob("tests/**/test_*.py") if MARKED.search(path.read_bytes())]
    # A compiled `make test` skips the quick ones, so they run here too.
    markers = f"interpreted and {length}"
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "-m", markers, *sorted(files)],
        cwd=ROOT, env=os.environ | {"RAFTER_COMPILED": "0"}, capture_output=True, text=True,
        check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stdout[-5000:]
