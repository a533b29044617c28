"""The draft build serves for tests, and never takes the place of an optimized one."""

import os
import shutil
import subprocess
import sys

import pytest

from bench.builds import refuse_draft_in
from compiling import compiler, draft
from compiling.toolchain import NotCompiled
from tests.compiling.project import COMPILED, ROOT, Project, show

pytestmark = [
    pytest.mark.skipif(not shutil.which("tcc"), reason="tcc is not installed"),
    pytest.mark.skipif(sys.version_info >= (3, 13), reason="tcc rejects these Python headers"),
    pytest.mark.skipif(bool(compiler.missing_tool()), reason=compiler.missing_tool()),
]


@pytest.fixture(scope="module")
def drafted(module_path):
    """A project that was built as a draft, and the directory in which that is installed."""
    project = Project(module_path / "project")
    wheel, _ = project.build("build_wheel", RAFTER_DRAFT="1")
    shutil.unpack_archive(wheel, module_path / "installed", "zip")
    return project, module_path / "installed"


def test_a_draft_runs_compiled_and_checks_types(drafted):
    _, site = drafted
    assert show(site) == f"{COMPILED} 3"
    program = "from rafterd.numbers import first; first(1.5)"
    done = subprocess.run([sys.executable, "-Sc", program], cwd=site, capture_output=True)
    assert b"TypeError: int object expected; got float" in done.stderr


def test_a_benchmark_refuses_to_compare_a_draft(drafted):
    with pytest.raises(SystemExit, match=r"is a draft.*make compile"):
        refuse_draft_in(drafted[1])


def test_a_benchmark_refuses_to_run_on_a_draft(drafted, tmp_path):
    site = shutil.copytree(drafted[1], tmp_path / "site")
    (site / "rafter_kv").mkdir()
    (site / "rafter_kv/__init__.py").touch()
    (site / "rafter_kv/compilation.py").write_text("import rafterd.numbers\nis_compiled = object")
    done = subprocess.run(
        [sys.executable, "-Sm", "bench", "sizes"],
        cwd=site, env=os.environ | {"PYTHONPATH": str(ROOT)}, capture_output=True, text=True,
    )  # fmt: skip
    assert done.returncode == 1
    assert "is a draft" in done.stderr


def test_an_installation_replaces_a_draft_and_a_draft_keeps_that_build(drafted, monkeypatch):
    project, _ = drafted
    monkeypatch.setenv(draft.VARIABLE, "1")
    assert project.compile() == ["all 3 modules are compiled"]
    with pytest.raises(SystemExit, match="is a draft"):
        refuse_draft_in(project.root)
    monkeypatch.delenv(draft.VARIABLE)
    assert project.compile()[-1].startswith("linking without a profile")
    monkeypatch.setenv(draft.VARIABLE, "1")
    assert project.compile() == ["all 3 modules are compiled"]
    refuse_draft_in(project.root)


def test_without_tcc_the_build_says_what_to_install(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(NotCompiled, match="apt-get install tcc"):
        draft.link_draft(tmp_path, tmp_path / "library")
