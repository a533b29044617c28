"""The build hook: wheels and editable installs get compiled modules, where they can be made.

RAFTER_COMPILE in the environment says whether: 0 never, 1 always, so that a build fails which
cannot compile. Without it the packages run interpreted if there is no C compiler.
"""

from __future__ import annotations

import os
import shutil
import sys
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

sys.path.insert(0, str(Path(__file__).parents[1]))
from compiling import profiling
from compiling.compiler import Compiled, by_package, compile_packages, missing_tool
from compiling.toolchain import NotCompiled

VARIABLE = "RAFTER_COMPILE"
REQUIREMENTS = ["mypy[mypyc]>=2.5,<2.6", "setuptools"]
FINDER = "_rafter_compiled"


class CompilingHook(BuildHookInterface[Any]):
    """Adds the compiled modules to a wheel."""

    def dependencies(self) -> list[str]:
        """Return what pip has to install for this build."""
        if _reason():
            return []
        training = profiling.requirements(Path(self.root)) if profiling.is_required() else []
        return REQUIREMENTS + training

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Compile, and add what comes of it."""
        must = os.environ.get(VARIABLE) == "1"
        try:
            if reason := _reason():
                raise NotCompiled(reason)
            compiled = compile_packages(Path(self.root), _say)
        except NotCompiled as error:
            if must:
                raise
            _say(f"NOT COMPILED, rafter will run interpreted: {error}")
            return
        if version == "editable":
            build_data["force_include_editable"] |= _beside_sources(compiled)
        else:
            build_data["pure_python"] = False
            build_data["infer_tag"] = True
            build_data["force_include"] |= _among_sources(compiled)


def _reason() -> str:
    """Return why nothing will be compiled, empty if it will."""
    if os.environ.get(VARIABLE) == "0":
        return f"{VARIABLE}=0 in the environment"
    return missing_tool()


def _beside_sources(compiled: Compiled) -> dict[str, str]:
    """Return what an editable install gets: a directory of its own, with a finder for it."""
    path_file = compiled.sources.with_name(f"{FINDER}.pth")
    path_file.write_text(f"import {FINDER}; {FINDER}.install()\n")
    return {
        str(path_file): path_file.name,
        str(Path(__file__).with_name("finder.py")): f"{FINDER}/__init__.py",
        **{str(path): f"{FINDER}/{path.name}" for path in compiled.files()},
    }


def _among_sources(compiled: Compiled) -> dict[str, str]:
    """Return the files for a wheel: an extension module beside each source file."""
    files = {str(compiled.library): compiled.library.name}
    directory = compiled.library.parent / "wheel"
    shutil.rmtree(directory, ignore_errors=True)
    for package, modules in by_package(compiled.modules).items():
        entries = compiled.entries[package]
        for module in modules:
            target = module.with_name(entries.name.replace(package, module.stem, 1))
            (directory / target).parent.mkdir(parents=True, exist_ok=True)
            # One path can be included once.
            os.link(entries, directory / target)
            files[str(directory / target)] = str(target)
    return files


def _say(text: str) -> None:
    sys.stderr.write(f"rafter: {text}\n")
    sys.stderr.flush()
