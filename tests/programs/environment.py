"""Run the programs: in the environment that `make programs` makes, without rafter."""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.kit import HOST, Node

PROGRAMS = Path(__file__).parents[2] / "build" / "programs"
SCRIPTS = Path(__file__).parent / "scripts"
DATABASE = 1
"""Most settings name another database than the first."""
STOP_SECONDS = 20.0
MODULES = PROGRAMS / "node_modules"


def url_of(node: Node) -> str:
    """Return what stands in the settings of a program."""
    return f"redis://{HOST}:{node.client_port}/{DATABASE}"


@contextlib.contextmanager
def running(
    log: Path, command: str, *arguments: object, url: str, **environment: str
) -> Iterator[subprocess.Popen[str]]:
    """Run a command of the environment for the length of a with statement.

    Its input and output are pipes; its errors go to the file `log`.
    """
    if not (PROGRAMS / ".installed").exists():
        pytest.skip("the programs are not installed: make programs")
    with log.open("a") as errors:
        process = subprocess.Popen(
            [PROGRAMS / "bin" / command, *map(str, arguments)],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors, text=True, cwd=SCRIPTS,
            env={**os.environ, "PYTHONPATH": str(SCRIPTS), "REDIS_URL": url, **environment},
        )  # fmt: skip
    with process:
        try:
            yield process
        finally:
            process.terminate()
            try:
                process.wait(STOP_SECONDS)
            except subprocess.TimeoutExpired:
                process.kill()


def next_line(process: subprocess.Popen[str], log: Path) -> str:
    """Return a line of output. Raises AssertionError with the errors if there is none."""
    assert process.stdout is not None
    line = process.stdout.readline()
    assert line, log.read_text()[-4000:]
    return line.strip()


def ask(process: subprocess.Popen[str], log: Path, lines: int) -> list[str]:
    """Send an empty line of input, and return as many lines of output as there should be."""
    assert process.stdin is not None
    process.stdin.write("\n")
    process.stdin.flush()
    return [next_line(process, log) for _ in range(lines)]


def node_with(package: str, modules: Path = MODULES) -> str:
    """Return the path of Node.js, if a package for it is installed."""
    node = shutil.which("node")
    if node is None or not (modules / package).exists():
        pytest.skip(f"{package} is not installed: make programs")
    return node
