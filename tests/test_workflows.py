"""What the CI script and the GitHub workflows must guarantee."""

import os
import re
import subprocess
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
    checks = [word for word in " ".join(calls).split() if word.startswith(("lint", "test", "SLOW"))]
    assert checks == ["lint", "test-library", "test", "SLOW=1", *more]


def targets_of(variable: str) -> list[str]:
    makefile = (ROOT / "Makefile").read_text().replace("\\\n", "")
    (targets,) = re.findall(rf"^{variable} := (.*)", makefile, re.MULTILINE)
    return str(targets).split()


def test_every_campaign_runs_every_night() -> None:
    jobs = yaml.safe_load((WORKFLOWS / "nightly.yml").read_text())["jobs"]
    assert jobs["campaign"]["strategy"]["matrix"]["target"] == targets_of("CAMPAIGNS")
    assert "test-lowest" in targets_of("CAMPAIGNS")


def plan_of(targets: list[str], seed: int) -> str:
    command = ["make", "--dry-run", f"SEED={seed}", *targets]
    path = {"PATH": os.environ["PATH"]}
    return subprocess.check_output(command, cwd=ROOT, env=path, text=True)


def test_campaigns_take_a_fresh_seed_and_the_release_check_does_not() -> None:
    campaigns, release_check = targets_of("CAMPAIGNS"), targets_of("RELEASE_CHECK")
    assert "987654321" in plan_of(campaigns, 987654321)
    assert "987654321" not in plan_of(release_check, 987654321)


def test_a_failed_target_fails_the_run_but_the_later_ones_are_made(tmp_path: Path) -> None:
    (tmp_path / "Makefile").write_text("bad:\n\tfalse\ngood:\n\ttouch $(FILE)\n")
    command = [str(ROOT / "tools/scripts/in-turn.sh"), "good FILE=first"]
    path = {"PATH": os.environ["PATH"]}
    subprocess.run(command, cwd=tmp_path, env=path, check=True)
    command += ["bad", "good FILE=last"]
    done = subprocess.run(command, cwd=tmp_path, env=path, capture_output=True, text=True)
    assert done.returncode == 1
    assert (tmp_path / "last").exists()
    assert re.findall(r"FAILED .* make (.*)", done.stdout) == ["bad"]


def test_no_job_needs_a_retired_runner() -> None:
    assert [path.name for path in WORKFLOWS.iterdir() if "ubuntu-22.04" in path.read_text()] == []


def test_a_release_waits_for_the_tests_and_builds_in_a_manylinux_image() -> None:
    jobs = yaml.safe_load((WORKFLOWS / "release.yml").read_text())["jobs"]
    wheels = jobs[jobs["assets"]["needs"]]
    assert jobs[wheels["needs"]]["uses"] == "./.github/workflows/ci.yml"
    assert "workflow_call:" in (WORKFLOWS / "ci.yml").read_text()
    (build,) = [step["run"] for step in wheels["steps"] if "dist.sh" in step.get("run", "")]
    assert "quay.io/pypa/manylinux" in build
