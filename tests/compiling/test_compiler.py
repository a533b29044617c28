"""Compiles a small project, and checks the messages when that is impossible."""

from __future__ import annotations

import tomllib
from pathlib import Path

import pytest

from compiling import compiler
from compiling.toolchain import NotCompiled
from tests.compiling.project import ROOT, Project

NEEDED_BY_NO_COMMAND = {"__init__", "log_event", "memory_storage", "trace", "sessions.__init__"}
NEEDED_BY_NO_COMMAND |= {"features", "release"}  # constants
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
