"""What the CI script and the GitHub workflows must guarantee."""

import re
from pathlib import Path

import pytest
import yaml

ROOT = Path(__file__).parents[1]
WORKFLOWS = ROOT / ".github/workflows"


@pytest.mark.parametrize(
    ("pipeline", "more"), [(".ci/run", []), (".github/workflows/ci.yml", ["test-lowest-sample"])]
)
def test_ci_runs_every_check_once(pipeline: str, more: list[str]) -> None:
    calls = re.findall(r"(?:^step|run: make) (.*)", (ROOT / pipeline).read_text(), re.MULTILINE)
    checks = [target for target in " ".join(calls).split() if target.startswith(("lint", "test"))]
    assert checks == ["lint", "test-library", "test", "test-slow", *more]


def test_all_unit_tests_run_with_the_oldest_dependencies_every_night() -> None:
    jobs = yaml.safe_load((WORKFLOWS / "nightly.yml").read_text())["jobs"]
    assert "test-lowest" in jobs["campaign"]["strategy"]["matrix"]["target"]


def test_no_job_needs_a_retired_runner() -> None:
    assert [path.name for path in WORKFLOWS.iterdir() if "ubuntu-22.04" in path.read_text()] == []


def test_a_release_waits_for_the_tests_and_builds_in_a_manylinux_image() -> None:
    jobs = yaml.safe_load((WORKFLOWS / "release.yml").read_text())["jobs"]
    wheels = jobs[jobs["assets"]["needs"]]
    assert jobs[wheels["needs"]]["uses"] == "./.github/workflows/ci.yml"
    assert "workflow_call:" in (WORKFLOWS / "ci.yml").read_text()
    (build,) = [step["run"] for step in wheels["steps"] if "dist.sh" in step.get("run", "")]
    assert "quay.io/pypa/manylinux" in build
