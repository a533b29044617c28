"""The profile-guided build of a small project, and what happens if it is impossible."""

import os
import shutil
import subprocess
import sys

import pytest

from compiling import compiler, profiling
from compiling.toolchain import NotCompiled
from tests.compiling.project import COMPILED, PYPROJECT, ROOT, Project, show

TRAINING = (
    "from rafterd.sums.numbers import second\nfor number in range(1000):\n    second(number)\n"
)
pytestmark = pytest.mark.slow


def project_with(tmp_path, monkeypatch, training, variable=None):
    if reason := compiler.missing_tool():
        pytest.skip(reason)
    monkeypatch.delenv(profiling.VARIABLE, raising=False)
    project = Project(tmp_path)
    (tmp_path / "training.py").write_text(training)
    (tmp_path / "pyproject.toml").write_text(PYPROJECT + 'training = "training"\n')
    if reason := profiling.obstacle(tmp_path):
        pytest.skip(reason)
    if variable:
        monkeypatch.setenv(profiling.VARIABLE, variable)
    return project


def result_of_wheel(project, tmp_path):
    wheel, _ = project.build("build_wheel")
    shutil.unpack_archive(wheel, tmp_path / "installed", "zip")
    return show(tmp_path / "installed")


def test_a_plain_build_is_made_again_with_a_profile_and_then_kept(tmp_path, monkeypatch):
    project = project_with(tmp_path, monkeypatch, TRAINING, "0")
    assert "RAFTER_PROFILE=0" in project.compile()[-1]
    monkeypatch.setenv(profiling.VARIABLE, "1")
    said = project.compile()
    assert "compiling 6 functions with counters" in said  # three, and their wrappers
    assert said[-1] == "compiling them with their profile"
    assert project.compile() == ["all 3 modules are compiled"]
    assert result_of_wheel(project, tmp_path) == f"{COMPILED} 3"


def test_a_failed_training_leaves_a_plain_build_unless_a_profile_is_required(tmp_path, monkeypatch):
    project = project_with(tmp_path, monkeypatch, "raise SystemExit('no loopback')")
    assert project.compile()[-1].endswith("no loopback")
    assert project.compile() == ["all 3 modules are compiled"]
    assert result_of_wheel(project, tmp_path) == f"{COMPILED} 3"
    monkeypatch.setenv(profiling.VARIABLE, "1")
    with pytest.raises(NotCompiled, match="no loopback"):
        project.compile()


def test_an_edited_training_is_run_again(tmp_path, monkeypatch):
    project = project_with(tmp_path, monkeypatch, "raise SystemExit('no loopback')")
    assert project.compile()[-1].endswith("no loopback")
    (tmp_path / "training.py").write_text(TRAINING)
    assert project.compile()[-1] == "compiling them with their profile"


def test_a_missing_package_of_the_training_is_named(tmp_path, monkeypatch):
    project = project_with(tmp_path, monkeypatch, TRAINING, "1")
    path = tmp_path / "pyproject.toml"
    path.write_text(
        path.read_text().replace("[project]", '[project]\ndependencies = ["no-such>=1"]')
    )
    with pytest.raises(NotCompiled, match="the training needs no-such;"):
        project.compile()


@pytest.mark.skipif(sys.platform != "linux", reason="modules are compiled only on Linux")
def test_a_process_of_the_training_ends_with_its_parent(tmp_path):
    (tmp_path / "node.py").write_text("print('started', flush=True)\ninput()\nprint('alive')\n")
    trainee = [sys.executable, "-m", "compiling.trainee", str(tmp_path), "node"]
    with subprocess.Popen(
        [sys.executable, "-c", f"import subprocess; subprocess.run({trainee!r})"],
        cwd=ROOT, env=os.environ | {"PYTHONPATH": str(tmp_path), "PYTHONUNBUFFERED": "1"},
        stdin=subprocess.PIPE, stdout=subprocess.PIPE,
    ) as parent:  # fmt: skip
        assert parent.stdout.readline() == b"started\n"
        parent.kill()
        parent.wait()
        assert parent.communicate(b"\n")[0] == b""
