"""The suite's own rules for slow tests, missing programs and temporary files."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
MODULES = {
    "call": "def test(): pytest.skip('etcd is not installed')",
    "marker": "@pytest.mark.skipif(True, reason='etcd is not installed')\ndef test(): pass",
    "module": "pytest.skip('etcd is not installed', allow_module_level=True)",
    "helper": "from tests.support.redis_server import running_redis\n"
    "def test(tmp_path):\n    with running_redis(tmp_path): pass",
    "platform": "def test(): pytest.skip('this file system has no O_DIRECT')",
}


def run_suite(directory: Path, modules: dict[str, str], **environment: str) -> str:
    """Run the modules with the settings of this suite, and return the output."""
    for name, source in modules.items():
        folder, _, stem = name.rpartition("/")
        (directory / folder).mkdir(parents=True, exist_ok=True)
        (directory / folder / f"test_{stem}.py").write_text(f"import pytest\n{source}\n")
    options = ["-c", str(ROOT / "pyproject.toml"), "-p", "tests.conftest", "--color=no"]
    options += ["--rootdir=.", "--confcutdir=.", "--basetemp=files"]
    options += ["--continue-on-collection-errors", "."]
    done = subprocess.run(
        [sys.executable, "-m", "pytest", *options], cwd=directory, capture_output=True, text=True,
        env=os.environ | {"PYTEST_ADDOPTS": "", "PYTEST_PLUGINS": "", "PYTHONPATH": str(ROOT)}
        | environment,
    )  # fmt: skip
    return done.stdout + done.stderr


@pytest.mark.slow
@pytest.mark.parametrize(
    ("ci", "summary"), [("", "5 skipped in"), ("true", "2 failed, 1 skipped, 2 errors in")]
)
def test_only_ci_requires_all_programs(tmp_path: Path, ci: str, summary: str) -> None:
    assert summary in run_suite(tmp_path, MODULES, CI=ci, PATH="")


@pytest.mark.slow
def test_only_failed_tests_keep_their_files(tmp_path: Path) -> None:
    source = (
        "def test(tmp_path, module_path):\n"
        "    (tmp_path / f'{__name__}.own').touch()\n"
        "    (module_path / f'{__name__}.shared').touch()\n"
        "    assert __name__ == 'test_passing'"
    )
    assert "1 failed, 1 passed" in run_suite(tmp_path, {"failing": source, "passing": source})
    kept = {path.name for path in (tmp_path / "files").rglob("*") if path.is_file()}
    assert kept == {"test_failing.own", "test_failing.shared"}


@pytest.mark.slow
def test_a_test_is_slow_by_its_marker_or_its_directory(tmp_path: Path) -> None:
    source = (
        "def test_plain(): pass\n"
        "@pytest.mark.slow\ndef test_slow(): pass\n"
        "@pytest.mark.quick\ndef test_quick(): pass\n"
        "@pytest.mark.quick\n@pytest.mark.slow\ndef test_both(): pass"
    )
    modules = {"tests/kv/unit": source, "tests/cluster/real": source}
    output = run_suite(tmp_path, modules, PYTEST_ADDOPTS="-rp -m 'not slow'")
    assert re.findall(r"PASSED tests/(\S+)", output) == [
        "cluster/test_real.py::test_quick",
        "kv/test_unit.py::test_plain",
        "kv/test_unit.py::test_quick",
    ]


@pytest.mark.slow
def test_a_parallel_run_shows_the_time_of_the_serial_tests(tmp_path: Path) -> None:
    (tmp_path / "conftest.py").write_text("def pytest_runtest_makereport(call): call.duration = 10")
    names = "tests/bench/one", "tests/nemesis/two", "tests/kv/three"
    output = run_suite(tmp_path, dict.fromkeys(names, "def test(): pass"), PYTEST_ADDOPTS="-n 2")
    assert re.search(r"60 s gw\d: 60 s in SERIAL, ended with tests/nemesis/test_two.py", output)
    assert re.search(r"30 s gw\d: 0 s in SERIAL", output)
    assert "30 s tests/bench\n" in output
