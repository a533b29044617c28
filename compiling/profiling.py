"""The profile-guided part of the build. It optimizes only the functions that run often.

1. The training runs interpreted, and counts the calls of each function.
2. The C of the frequent ones is copied into a few files, and compiled with counters for branches.
3. The training runs again, with these.
4. They are compiled with their profile and optimized across files. The linker takes the first of
   two definitions, so they replace their plain copies.

All modules would take much longer, and commands that the training lacks would get slower,
since the compiler would optimize them for size.
"""

from __future__ import annotations

import importlib.metadata
import json
import os
import re
import shutil
import sys
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from compiling.toolchain import (
    C_OPTIONS,
    HEADERS,
    NotCompiled,
    Say,
    c_compiler,
    include_options,
    parallel_jobs,
    read_project,
    run,
)

VARIABLE = "RAFTER_PROFILE"
"""0: never use a profile. 1: fail without one. Otherwise the build uses one if it can."""
CALLS_MIN = 300
"""A function that the training calls this often is optimized."""
SHORT_LINES_MAX = 90
"""So is one that it calls, if that is short enough to be inlined."""
PARTS = 4
RUNTIME = frozenset((
    "bytes_extra_ops", "bytes_ops", "dict_ops", "generic_ops", "getargsfast", "int_ops", "list_ops",
    "tuple_ops",
))  # fmt: skip
"""The files of mypyc's runtime that are optimized too."""
# The generated C reads objects through pointers of other types.
_OPTIONS = (*C_OPTIONS, "-O2", "-fno-strict-aliasing")
# These passes take long, and come after the counters are placed.
_GENERATE = (
    "-fprofile-generate", "-fno-gcse", "-fno-tree-pre", "-fno-code-hoisting", "-fno-crossjumping",
    "-fno-schedule-insns2",
)  # fmt: skip
_USE = ("-fprofile-use", "-fprofile-correction", "-flto")  # corrects the counts of racing threads

_FUNCTION = re.compile(r"^(?!static)\w[^\n(]*?\b(CPy(?:Def|Py)_\w+)\([^\n;]*\)\s*{\n", re.MULTILINE)
_STATIC = re.compile(r"^static [^(=;\[\n]*?(\w+___\w+)", re.MULTILINE)
_ORIGIN = re.compile(r'(?:Traceback|AttributeError)\("([^"]+)", "([^"]+)"')


def is_required() -> bool:
    """Return whether a build without a profile must fail."""
    return os.environ.get(VARIABLE) == "1"


def training_source(root: Path) -> bytes:
    """Return the source of all that makes the profile; empty if there is no training."""
    name = _training(root)
    modules = [name, "compiling.trainee", "compiling.profiling"] if name else []
    return b"".join((root / f"{each.replace('.', '/')}.py").read_bytes() for each in modules)


def _training(root: Path) -> str:
    name: str = read_project(root)["tool"]["rafter"].get("training", "")
    return name


def requirements(root: Path) -> list[str]:
    """Return the packages that the training needs."""
    project = read_project(root)["project"]
    extras = project.get("optional-dependencies", {})
    return [*project.get("dependencies", []), *extras.get("server", [])]


def obstacle(root: Path) -> str:
    """Return why the build cannot use a profile, or an empty string."""
    if os.environ.get(VARIABLE) == "0":
        return f"{VARIABLE}=0 in the environment"
    if not _training(root):
        return "pyproject.toml names no training"
    if b"Free Software Foundation" not in run([*c_compiler(), "--version"]):
        return "the C compiler is not GCC"
    for requirement in requirements(root):
        name = re.split(r"[^\w.-]", requirement)[0]
        if ";" not in requirement and not any(importlib.metadata.distributions(name=name)):
            return f"the training needs {name}; with {VARIABLE}=1, pip installs it for the build"
    return ""


def link_with_profile(
    root: Path, library: Path, objects: Sequence[Path], others: Iterable[Path], say: Say
) -> None:
    """Link `library` from its plain `objects` and the optimized functions. Raises NotCompiled.

    `others` are the further files that a process needs to import the compiled modules.
    """
    work = library.with_name("profile")
    shutil.rmtree(work, ignore_errors=True)
    work.mkdir()
    files, include = json.loads((library.parent / "c" / "files.json").read_bytes())
    training = _training(root)
    train: list[str | Path] = [sys.executable, "-m", "compiling.trainee", work, training, work]

    say("training, to find the frequent functions")
    run(train, root)
    calls: Counter[str] = Counter()
    for path in work.glob("*.calls"):
        calls.update(json.loads(path.read_bytes()))
    frequent = {name for name, count in calls.items() if count >= CALLS_MIN}
    functions = choose_functions((Path(file).read_text() for file in files), frequent)
    sources = [*_write_parts(functions, work), *(f for f in map(Path, files) if f.stem in RUNTIME)]
    plain = [path for path in objects if path.stem.rpartition("-")[0] not in RUNTIME]

    def build(options: Sequence[str], target: Path) -> None:
        command = [*c_compiler(), *_OPTIONS, *options, *include_options(include)]
        made = [work / f"{source.stem}.o" for source in sources]
        cores = parallel_jobs()
        with ThreadPoolExecutor(cores) as pool:
            list(pool.map(lambda c, o: run([*command, "-c", c, "-o", o]), sources, made))
        linking = ["-shared", "-Wl,--allow-multiple-definition"]
        linking += [f"-flto={cores}"] if "-flto" in options else []
        run([*command, *linking, *made, *plain, "-o", target])

    say(f"compiling {len(functions)} functions with counters")
    build(_GENERATE, work / library.name)
    for path in others:
        shutil.copy(path, work)
    say("training, to count their branches")
    run(train, root)
    if not any(work.glob("frequent*.gcda")):
        raise NotCompiled("the training has written no profile")
    say("compiling them with their profile")
    build(_USE, library)
    shutil.rmtree(work)


def choose_functions(texts: Iterable[str], frequent: Collection[str]) -> list[str]:
    """Return the C of the frequent functions, given as "FILE NAME", and of their short callees."""
    bodies = {name: body for text in texts for name, body in _movable_functions(text)}
    chosen = {
        name
        for name, body in bodies.items()
        if (origin := _ORIGIN.search(body)) and f"{origin[1]} {origin[2]}" in frequent
    }
    callees = {callee for name in chosen for callee in re.findall(r"CPyDef_\w+", bodies[name])}
    chosen |= {
        name for name in callees & bodies.keys() if bodies[name].count("\n") <= SHORT_LINES_MAX
    }
    return [bodies[name] for name in sorted(chosen)]


def _movable_functions(text: str) -> Iterator[tuple[str, str]]:
    """Yield the name and C of each function of a file that uses none of the file's statics."""
    statics = set(_STATIC.findall(text))
    for found in _FUNCTION.finditer(text):
        body = text[found.start() : text.index("\n}\n", found.end() - 1) + 3]
        if statics.isdisjoint(re.findall(r"\w+", body)):
            yield found[1], body


def _write_parts(functions: Sequence[str], directory: Path) -> Iterator[Path]:
    for part in range(PARTS):
        text = "".join(functions[part::PARTS])
        # No header declares the allocators of classes.
        allocators = sorted(set(re.findall(r"CPyDef_\w+_setup\b", text)))
        declarations = "".join(f"PyObject *{name}(PyObject *);\n" for name in allocators)
        path = directory / f"frequent{part}.c"
        path.write_text(HEADERS + declarations + text)
        yield path
