"""The version and the supported platforms."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from rafter_core.release import VERSION

ROOT = Path(__file__).parents[1]


def test_the_chart_and_the_changelog_have_the_version():
    chart, changelog = (
        (ROOT / name).read_text() for name in ("deploy/chart/Chart.yaml", "CHANGELOG.md")
    )
    assert re.findall(r"^(?:appV|v)ersion: (.*)", chart, re.MULTILINE) == [VERSION] * 2
    assert re.search(r"^## (\d\S*)", changelog, re.MULTILINE)[1] == VERSION


@pytest.mark.slow
@pytest.mark.parametrize("package", ["rafterd", "rafter_storage", "rafter_transport"])
def test_another_platform_gets_a_clear_error_at_import(package):
    command = [sys.executable, "-c", f"import sys; sys.platform = 'win32'; import {package}"]
    done = subprocess.run(command, capture_output=True, text=True, check=False, cwd=ROOT)
    assert "ImportError: rafter needs 64-bit CPython on Linux" in done.stderr
