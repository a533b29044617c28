"""Compiles a small project, and checks the messages when that is impossible."""

from __future__ import annotations

import shutil
import tomllib
from pathlib import Path

import pytest

from compiling import compiler
from compiling.toolchain import NotCompiled
from tests.compiling.project import COMPILED, ROOT, SOURCES, Project, show

NEEDED_BY_NO_COMMAND = {"__init__", "log_event", "memory_storage", "trace", "sessions.__init__"}
NEEDED_BY_NO_COMMAND |= {"features", "release"}  # constants
NEEDED_BY_NO_COMMAND |= {"newer_data"}  # errors
NOT_COMPILABLE = {"sessions.outcome"}  # a native class cannot inherit from str


def test_a_missing_compiler_is_a_reason(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CC", "no-such-compiler")
    with pytest.raises(NotCompiled, match="there is no C compiler 'no-such-compiler'"):
        Project(tmp_path).compile()


def test_mypyc_errors_are_shown(tmp_path: Path) -> None:
    if reason := compiler.missing_tool():
        pytest.skip(reason)
    project = Project(tmp_path)
    (tmp_path / "rafterd" / "sums" / "numbers.py").write_text('x: int = "text"\n')
    for see in (project.compile, lambda: compiler.check(tmp_path, lambda _: None)):
        with pytest.raises(NotCompiled, match="Incompatible types"):
            see()


def test_all_modules_listed_for_compilation_exist() -> None:
    for package, modules in compiler.chosen_modules(ROOT).items():
        for module in modules:
            assert (ROOT / compiler.module_path(package, module)).is_file(), f"{package}.{module}"


def test_the_core_is_compiled_except_for_modules_that_no_command_needs() -> None:
    core = ROOT / "rafter_core"
    modules = {".".join(path.relative_to(core).parts)[:-3] for path in core.rglob("*.py")}
    assert (
        set(compiler.chosen_modules(ROOT)["rafter_core"])
        == modules - NEEDED_BY_NO_COMMAND - NOT_COMPILABLE
    )


def test_every_package_of_the_wheel_may_have_compiled_modules() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))
    packages = project["tool"]["hatch"]["build"]["targets"]["wheel"]["packages"]
    assert list(compiler.chosen_modules(ROOT)) == packages


def test_an_interrupted_build_does_not_translate_again(tmp_path: Path) -> None:
    if reason := compiler.missing_tool():
        pytest.skip(reason)

    def interrupt(text: str) -> None:
        if text.startswith("compiled"):
            raise KeyboardInterrupt

    project = Project(tmp_path)
    with pytest.raises(KeyboardInterrupt):
        compiler.compile_packages(tmp_path, interrupt)
    assert not [line for line in project.compile() if line.startswith("translating")]


def test_an_edit_recompiles_only_the_modules_that_it_affects(tmp_path: Path) -> None:
    if reason := compiler.missing_tool():
        pytest.skip(reason)
    project = Project(tmp_path)
    core = tmp_path / "rafter_core/numbers.py"
    core.write_text(SOURCES["rafter_core/numbers.py"] + "class Step:\n    size: int = 5\n")
    (tmp_path / "rafterd/numbers.py").write_text(
        "from rafter_core.numbers import Step\n"
        "def first(number: int) -> int:\n    return number + Step().size\n"
    )
    unaffected = tmp_path / "rafterd/sums/numbers.py"
    with_labels = "def name(text: str = '') -> str:\n    return text\n"
    unaffected.write_text(unaffected.read_text() + with_labels)
    project.compile()
    core.write_text(core.read_text() + with_labels)
    # The attribute moves, which changes the object of its user but not its C file.
    core.write_text(core.read_text().replace("    size", "    other: int = 100\n    size"))
    assert "compiled 3 of 3 files" in project.compile()  # with the table of literals
    wheel, _ = project.build("build_wheel")
    shutil.unpack_archive(wheel, tmp_path / "installed", "zip")
    assert show(tmp_path / "installed") == f"{COMPILED} 11"
