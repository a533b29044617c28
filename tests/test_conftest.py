"""A missing program skips tests on a developer's machine, and fails them in CI."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

MODULES = {
    "call": "def test(): pytest.skip('etcd is not installed')",
    "marker": "@pytest.mark.skipif(True, reason='etcd is not installed')\ndef test(): pass",
    "module": "pytest.skip('etcd is not installed', allow_module_level=True)",
    "platform": "def test(): pytest.skip('this file system has no O_DIRECT')",
}


@pytest.mark.parametrize(
    ("ci", "summary"), [("", "4 skipped in"), ("true", "1 failed, 1 skipped, 2 errors in")]
)
def test_only_ci_requires_all_programs(tmp_path: Path, ci: str, summary: str) -> None:
    for name, source in MODULES.items():
        (tmp_path / f"test_{name}.py").write_text(f"import pytest\n{source}\n")
    options = ["-p", "tests.conftest", "--continue-on-collection-errors", "--color=no"]
    done = subprocess.run(
        [sys.executable, "-m", "pytest", *options], cwd=tmp_path, capture_output=True, text=True,
        env=os.environ | {"PYTEST_ADDOPTS": "", "PYTEST_PLUGINS": ""}
        | {"CI": ci, "PYTHONPATH": str(Path(__file__).parents[1])},
    )  # fmt: skip
    assert summary in done.stdout, done.stdout + done.stderr
