"""The checks before a release."""

import os
import shlex
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path

from bench.costs.samples import SAMPLES
from rafter_core.release import VERSION
from tests.mutants.registry import MODULES
from tests.support.tools import find_tool
from tools.release_check.inputs import Inputs
from tools.release_check.runner import Step

BUILD = "RAFTER_COMPILE=1 RAFTER_PROFILE=1 make compile programs"
UNIT_TESTS = ("tests/core/", "tests/kv/", "tests/transport/", "tests/daemon/", "tests/deploy/")
SIM_OPTIONS = (
    "migrations", "repairs", "searches", "filters", "readers", "checks", "moving-connections",
    "gateways",
)  # fmt: skip
"""What the simulator does only on request, or seldom."""
GROWTH_MAX = 0.01
ACCEPTED_GROWTH = {"0.9.0": {"job": 0.12, "limiter": 0.05}}
"""By version, the rows of `bench instructions` that a decision has let grow more, and by how much.

In 0.9.0, calls from Lua to Python pass through lupa instead of our own C.
"""


def release_steps(pythons: Sequence[str]) -> Iterator[Step]:
    """Yield the steps in their order. Wheels are built for `pythons`."""
    yield Step("lint", "make lint", Inputs.ALL, build=BUILD)
    yield Step("test-library", "make test-library", build=BUILD)
    yield _tests("test-all", "test-all", "-n 3 -m 'not alone'", ("tests/",), BUILD)
    yield _tests("test-alone", "test-all", "-m alone", ("tests/bench/", "tests/cluster/"), BUILD)
    lowest = _tests("test-lowest", "test-lowest", "-n 3 -m 'not long'", UNIT_TESTS, "")
    yield lowest._replace(modules=("tests.lowest",))
    for part in range(1, 5):
        yield _simulations(f"sim-{part}", 250, "")
    for option in SIM_OPTIONS:
        yield _simulations(f"sim-{option}", 20, f"--{option}")
    for module in MODULES:
        command = _make("mutants", shlex.join(mutant.name for mutant in module.MUTANTS))
        yield Step(f"mutants-{module.__name__.rpartition('_')[2]}", command, Inputs.CODE_AND_TESTS)
    no_redis = "" if find_tool("redis-server") else "current Redis is not installed: make servers"
    for kind in dict.fromkeys(sample.kind for sample in SAMPLES):
        command = _make("bench-costs", f'--kinds "{kind}" --rows 5000')
        name = f"costs-{kind.replace(' ', '-')}"
        yield Step(name, command, modules=("bench",), build=BUILD, obstacle=no_redis)
    yield Step(
        "versions",
        _make("bench-versions", "--gain-min 0.95"),
        modules=("bench", "tests.cluster.releases"),
        build=BUILD,
    )
    yield from _instruction_counts()
    yield Step(
        "soak", "make soak", modules=("tests.soak",), build=BUILD, obstacle=_missing("strace")
    )
    yield from _distributions(pythons)
    yield Step("image", "make image", obstacle=_missing("docker") or _no_docker_engine())
    obstacle = _missing("buildah", "micromamba") or ("it needs root" if os.geteuid() else "")
    yield Step(
        "test-containers",
        "make test-containers",
        Inputs.CODE_AND_TESTS,
        build=BUILD,
        obstacle=obstacle,
    )


def _make(target: str, arguments: str) -> str:
    return f"make {target} ARGS={shlex.quote(arguments)}"


def _tests(name: str, target: str, options: str, folders: tuple[str, ...], build: str) -> Step:
    return Step(name, _make(target, options + " {tests}"), tests=folders, build=build)


def _simulations(name: str, seeds: int, options: str) -> Step:
    command = _make(f"sim SEEDS={seeds} FROM={{seed}}", options)
    return Step(name, command, modules=("tests.sim",), build=BUILD)


def _instruction_counts() -> Iterator[Step]:
    accepted = ACCEPTED_GROWTH.get(VERSION, {})
    others = "^" + "".join(f"(?!.*{row})" for row in accepted)
    parts = [("instructions", others, GROWTH_MAX)]
    parts += [(f"instructions-{row}", row, share) for row, share in accepted.items()]
    for name, rows, share in parts:
        yield Step(
            name,
            _make("bench-instructions", f'--rows "{rows}" --growth-max {share}'),
            modules=("bench", "tests.cluster.releases"),
            build=BUILD,
            obstacle=_missing("valgrind"),
        )


def _distributions(pythons: Sequence[str]) -> Iterator[Step]:
    found = []
    for python in pythons:
        # A version manager has commands also for versions that it will not run.
        if subprocess.getstatusoutput(f"{shlex.quote(python)} --version")[0] == 0:
            found.append(python)
        else:
            yield Step(f"dist-{Path(python).name}", "", obstacle=f"{python} is not installed")
    if found:
        yield Step("dist", f"make dist PYTHONS={shlex.quote(' '.join(found))}", Inputs.ALL)


def _missing(*programs: str) -> str:
    return "; ".join(f"{name} is not installed" for name in programs if not shutil.which(name))


def _no_docker_engine() -> str:
    if os.environ.get("DOCKER_HOST") or os.access("/var/run/docker.sock", os.W_OK):
        return ""
    return "there is no Docker engine: start one, or set DOCKER_HOST"
