"""What wheels and editable installs hold, with a C compiler and without one."""

from __future__ import annotations

import subprocess
import sysconfig
import zipfile
from pathlib import Path

import pytest

from compiling import compiler
from tests.compiling.project import COMPILED, INTERPRETED, Project, show

SUFFIX = sysconfig.get_config_var("EXT_SUFFIX")


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Project:
    if reason := compiler.missing_tool():
        pytest.skip(reason)
    project = Project(tmp_path_factory.mktemp("project"))
    project.compile()
    return project


def unpacked(wheel: Path, directory: Path) -> Path:
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(directory)
    return directory


def test_a_wheel_has_a_compiled_module_beside_its_source(project: Project, tmp_path: Path) -> None:
    wheel, _ = project.build("build_wheel", RAFTER_COMPILE="1")
    assert not wheel.name.endswith("-none-any.whl")
    site = unpacked(wheel, tmp_path)
    assert (site / "rafterd" / "sums" / f"numbers{SUFFIX}").is_file()
    assert (site / "rafterd" / "sums" / "numbers.py").is_file()
    assert show(site) == f"{COMPILED} 3"


@pytest.mark.parametrize(
    ("environment", "reason"),
    [
        ({"RAFTER_COMPILE": "0"}, "RAFTER_COMPILE=0"),
        ({"CC": "no-such-compiler"}, "there is no C compiler"),
    ],
)
def test_without_a_compiler_the_wheel_is_pure_and_the_build_says_so(
    project: Project, tmp_path: Path, environment: dict[str, str], reason: str
) -> None:
    wheel, said = project.build("build_wheel", **environment)
    assert wheel.name == "rafter-1-py3-none-any.whl"
    assert "will run interpreted" in said
    assert reason in said
    site = unpacked(wheel, tmp_path)
    assert not list(site.rglob("*.so"))
    assert show(site) == f"{INTERPRETED} 3"


def test_a_build_that_must_compile_fails_without_a_compiler(project: Project) -> None:
    with pytest.raises(subprocess.CalledProcessError) as caught:
        project.build("build_wheel", RAFTER_COMPILE="1", CC="no-such-compiler")
    assert "there is no C compiler" in caught.value.stderr


def test_what_was_compiled_is_neither_compiled_nor_checked_again(project: Project) -> None:
    project.compile()
    said = project.compile()
    compiler.check(project.root, said.append)
    assert said == ["all 3 modules are compiled"] * 2


def test_an_editable_install_never_runs_a_stale_module(project: Project, tmp_path: Path) -> None:
    wheel, _ = project.build("build_editable", RAFTER_COMPILE="1")
    site = unpacked(wheel, tmp_path)
    assert not list(project.root.glob("rafter*/*.so"))
    assert (site / "_rafter_compiled.pth").read_text().startswith("import _rafter_compiled")
    assert show(project.root, site) == f"{COMPILED} 3"
    assert show(project.root, site, RAFTER_COMPILED="0") == f"{INTERPRETED} 3"
    # A constant of an interpreted module, which is written into the C of another.
    limits = project.root / "rafter_core" / "limits.py"
    before = limits.read_text()
    limits.write_text(before.replace("1", "10"))
    assert show(project.root, site) == f"{INTERPRETED} 21"
    said = project.compile()
    assert f"{COMPILED} 21" == show(
        project.root, unpacked(project.build("build_editable")[0], site)
    )
    assert any(line.startswith("compiled ") for line in said)
    limits.write_text(before)
