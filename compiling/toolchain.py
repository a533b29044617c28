"""The project's settings, the C compiler and its options, and how the build runs programs."""

from __future__ import annotations

import math
import os
import shlex
import subprocess
import sysconfig
import tomllib
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

GROUP = "rafter"
LIBRARY = f"{GROUP}__mypyc"
"""The name by which the compiled modules import what they have in common."""
HEADERS = f'#include "__native_{GROUP}.h"\n#include "__native_internal_{GROUP}.h"\n'
"""How the C file of each module begins."""
# Without a profile, -O2 takes half as long again to compile, and no command gets faster.
# Contracted, a product and a sum would have other last digits on some machines than on others.
C_OPTIONS = (
    *("-O1", "-g0", "-DNDEBUG", "-fPIC", "-fwrapv", "-fvisibility=hidden", "-w"),
    "-ffp-contract=off",
    "-fno-plt",  # most of the code is calls into Python: each saves a jump
)
LINES_OF_AN_ERROR = 30
JOB_BYTES = 512 << 20
"""The memory to allow for one run of the C compiler."""

Say = Callable[[str], None]


class NotCompiled(Exception):
    """The packages cannot be compiled here; the text says why."""


def read_project(root: Path) -> dict[str, Any]:
    """Return the content of pyproject.toml."""
    return tomllib.loads((root / "pyproject.toml").read_text("utf-8"))


def c_compiler() -> list[str]:
    """Return the command that compiles and links."""
    return shlex.split(os.environ.get("CC") or sysconfig.get_config_var("CC") or "cc")


def parallel_jobs(root: Path = Path("/")) -> int:
    """Return how many compilers fit the cores and memory of the machine and of the cgroups."""
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    limits = [len(os.sched_getaffinity(0)), memory // JOB_BYTES]
    for cgroup in _cgroups(root):
        sizes = _numbers(cgroup, "memory.max", "memory.high", "memory.limit_in_bytes")
        limits += [size // JOB_BYTES for size in sizes]
        match _numbers(cgroup, "cpu.max", "cpu.cfs_quota_us", "cpu.cfs_period_us"):
            case [quota, period]:
                limits.append(math.ceil(quota / period))
    return max(1, min(limits))


def _cgroups(root: Path) -> Iterator[Path]:
    """Yield this process's cgroups and their ancestors. The build cannot import rafterd's code."""
    for line in _text(root / "proc/self/cgroup").splitlines():
        _, controllers, name = line.split(":", 2)
        path = Path(name.lstrip("/"))
        for controller in controllers.split(","):
            for level in (path, *path.parents):
                yield root / "sys/fs/cgroup" / controller / level


def _numbers(directory: Path, *names: str) -> list[int]:
    """Return the numbers in some files, without "max" and -1, which mean no limit."""
    words = " ".join(_text(directory / name) for name in names).split()
    return [int(word) for word in words if word.isdigit()]


def _text(path: Path) -> str:
    try:
        return path.read_text()
    except OSError:
        return ""


def include_options(directories: Sequence[str]) -> list[str]:
    """Return the options for the headers of Python, and those in some directories."""
    return [f"-I{path}" for path in (sysconfig.get_path("include"), *directories)]


def run(command: Sequence[str | Path], directory: Path | None = None) -> bytes:
    """Return the output of a program. Raises NotCompiled with its last lines if it fails."""
    done = subprocess.run(command, cwd=directory, capture_output=True, check=False)
    if done.returncode:
        lines = (done.stdout + done.stderr).decode(errors="replace").strip().splitlines()
        raise NotCompiled("\n".join(lines[-LINES_OF_AN_ERROR:]))
    return done.stdout
