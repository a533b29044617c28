"""What the GitHub workflows must guarantee."""

from pathlib import Path

import yaml

WORKFLOWS = Path(__file__).parents[1] / ".github/workflows"


def test_no_job_needs_a_retired_runner() -> None:
    assert [path.name for path in WORKFLOWS.iterdir() if "ubuntu-22.04" in path.read_text()] == []


def test_a_release_waits_for_the_tests_and_builds_in_a_manylinux_image() -> None:
    jobs = yaml.safe_load((WORKFLOWS / "release.yml").read_text())["jobs"]
    assert jobs[jobs["assets"]["needs"]]["uses"] == "./.github/workflows/ci.yml"
    assert "workflow_call:" in (WORKFLOWS / "ci.yml").read_text()
    (build,) = [step["run"] for step in jobs["assets"]["steps"] if "dist.sh" in step.get("run", "")]
    assert "quay.io/pypa/manylinux" in build
