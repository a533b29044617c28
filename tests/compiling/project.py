"""A small project that is built as rafter is: two packages, three compiled modules of one name."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

from compiling import compiler

ROOT = Path(__file__).parents[2]
PYPROJECT = """\
[project]
name = "rafter"
version = "1"
requires-python = ">=3.11"

[tool.hatch.build.targets.wheel]
packages = ["rafter_core", "rafterd"]

[tool.hatch.build.targets.wheel.hooks.custom]
path = "compiling/hook.py"

[tool.rafter]
"""
MODULE_LIST = """\
rafter_core = ["numbers"]
rafterd = ["numbers", "sums.numbers"]
"""
SOURCES = {
    "rafter_core/__init__.py": "",
    "rafter_core/limits.py": "from typing import Final\nSTEP: Final = 1\n",
    "rafter_core/numbers.py": "from rafter_core.limits import STEP\n"
    "def following(number: int) -> int:\n    return number + STEP\n",
    "rafterd/__init__.py": "",
    "rafterd/numbers.py": "from rafter_core.numbers import following\n"
    "def first(number: int) -> int:\n    return following(number)\n",
    "rafterd/sums/__init__.py": "",
    "rafterd/sums/numbers.py": "from rafterd.numbers import first\n"
    "def second(number: int) -> int:\n    return first(first(number))\n",
}
SHOW = "from rafterd.sums.numbers import second; print(type(second).__name__, second(1))"
INTERPRETED = "function"
COMPILED = "builtin_function_or_method"


class Project:
    """The project in a directory of its own."""

    def __init__(self, root: Path) -> None:
        self.root = root
        for name, text in {"pyproject.toml": PYPROJECT, **SOURCES}.items():
            path = root / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text, "utf-8")
        ignored = shutil.ignore_patterns("__pycache__")
        shutil.copytree(ROOT / "compiling", root / "compiling", ignore=ignored)
        (root / compiler.MODULE_LIST).write_text(MODULE_LIST, "utf-8")

    def compile(self) -> list[str]:
        """Compile, and return the output."""
        said: list[str] = []
        compiler.compile_packages(self.root, said.append)
        return said

    def build(self, function: str, **environment: str) -> tuple[Path, str]:
        """Call a function of the build backend; return the wheel and the output."""
        program = f"from hatchling import build; print(build.{function}('dist'))"
        # Whoever runs the tests may have said whether to compile.
        inherited = {name: value for name, value in os.environ.items() if name != "RAFTER_COMPILE"}
        done = subprocess.run(
            [sys.executable, "-c", program],
            cwd=self.root, env=inherited | environment, capture_output=True, text=True, check=True,
        )  # fmt: skip
        return self.root / "dist" / done.stdout.split()[-1], done.stderr


def show(*paths: Path, **environment: str) -> str:
    """Return what SHOW prints in a process with these directories for packages."""
    program = SHOW
    if any((path / "_rafter_compiled").exists() for path in paths):
        # What the .pth file does in site-packages.
        program = f"import _rafter_compiled; _rafter_compiled.install(); {SHOW}"
    # -S: the finder of this environment, which is for rafter itself, stays out.
    searched = os.pathsep.join(map(str, paths))
    done = subprocess.run(
        [sys.executable, "-S", "-c", program],
        cwd=paths[0], env=os.environ | {"PYTHONPATH": searched} | environment,
        capture_output=True, text=True, check=True,
    )  # fmt: skip
    return done.stdout.strip()
