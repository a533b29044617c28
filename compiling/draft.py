"""The draft build, for tests: tcc compiles in seconds what takes GCC many minutes.

A draft checks types and integer ranges as the optimized build does, but it runs slower.
"""

from __future__ import annotations

import json
import os
import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from compiling.toolchain import (
    C_OPTIONS,
    NotCompiled,
    c_compiler,
    include_options,
    parallel_jobs,
    run,
)

VARIABLE = "RAFTER_DRAFT"
"""1: make a draft, unless a profile is required."""
_MARK = "this library is a draft of rafter"
_LINKING = ("-shared", "-s", "-Wl,-Bsymbolic", "-Wl,-z,noexecstack")
"""tcc neither hides its symbols nor marks its stack."""


def is_wanted() -> bool:
    """Return whether the environment asks for a draft."""
    return os.environ.get(VARIABLE) == "1"


def is_draft(library: Path) -> bool:
    """Return whether `link_draft` has made a library, wherever it was copied since."""
    return _MARK.encode() in library.read_bytes()


def link_draft(c_files: Path, library: Path) -> None:
    """Make `library` of the modules in `c_files` and mypyc's runtime. Raises NotCompiled."""
    if not shutil.which("tcc"):
        raise NotCompiled(f"{VARIABLE}=1 needs tcc, which is not installed: apt-get install tcc")
    files, include = json.loads((c_files / "files.json").read_bytes())
    work = library.with_name("draft")
    work.mkdir(exist_ok=True)
    options, modules = include_options(include), work / "modules.c"
    runtime = [Path(file) for file in files if not Path(file).stem.startswith("__native_")]
    lines = [f'#include "{file}"\n' for file in files if Path(file) not in runtime]
    modules.write_text("".join(lines) + f'const char rafter_draft[] = "{_MARK}";\n')
    commands: list[list[str | Path]] = [["tcc", "-DNDEBUG", "-w", *options, "-c", modules]]
    commands += [[*c_compiler(), *C_OPTIONS, *options, "-c", source] for source in runtime]
    objects = [work / f"{source.stem}.o" for source in (modules, *runtime)]
    with ThreadPoolExecutor(parallel_jobs()) as pool:
        list(pool.map(lambda command, made: run([*command, "-o", made]), commands, objects))
    run([*c_compiler(), *_LINKING, *objects, "-o", library])
    shutil.rmtree(work)
