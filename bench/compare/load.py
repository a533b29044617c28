"""The load generator: builds the Go program in load/, runs it, reads what it has counted."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).parents[2]
SOURCES = Path(__file__).parent / "load"
BUILD = ROOT / "build" / "compare"
GOPATH = Path("/usr/share/gocode")
"""Where Debian's packages put Go's libraries."""
CLIENTV3 = GOPATH / "src/go.etcd.io/etcd/clientv3"
KEYS_A_SECOND_MIN = 1000
"""A server that is filled more slowly counts as stuck."""
SPARE_SECONDS = 60
"""A run is killed if it exceeds its duration by this much."""


class Run(NamedTuple):
    """What one run has shown."""

    rate: float
    p50_ms: float
    p99_ms: float
    cpu_us: float
    """CPU time of all processes of all members for one command, user and system."""
    load_cpu_us: float
    """The same of the load generator."""
    other_cores: float
    """How many cores were kept busy by neither of them."""
    errors: int = 0
    first_error: str = ""
    process_cpu_us: tuple[float, ...] = ()
    """`cpu_us` by process."""


def missing_packages() -> list[str]:
    """Return Debian's packages that are needed to build the load generator, and are not there."""
    found = {"golang-go": shutil.which("go"), "golang-etcd-server-dev": CLIENTV3.is_dir()}
    return [package for package, is_there in found.items() if not is_there]


def build() -> Path:
    """Return the program; build it if there is none or its sources are newer."""
    program = BUILD / "load"
    newest = max(path.stat().st_mtime for path in SOURCES.iterdir())
    if not program.exists() or program.stat().st_mtime < newest:
        print("Building the load generator", file=sys.stderr)
        BUILD.mkdir(parents=True, exist_ok=True)
        environment = {**os.environ, "GO111MODULE": "off", "GOPATH": str(GOPATH)}
        # To another name first: whoever runs the old one, or interrupts this, is not disturbed.
        fresh = BUILD / f"load.{os.getpid()}"
        subprocess.run(
            ["go", "build", "-o", str(fresh), "."], cwd=SOURCES, env=environment, check=True
        )
        fresh.rename(program)
    return program


def run(program: Path, arguments: Sequence[str], seconds: float) -> Run:
    """Measure for some seconds."""
    output = call(program, ["-measured", f"{seconds}s", *arguments], seconds)
    return read(json.loads(output))


def fill(address: str, keys: int, value_bytes: int, fields: int = 0) -> None:
    """Write each key once: a string, or a hash with so many fields."""
    shape = ["-keys", str(keys), "-value-bytes", str(value_bytes)]
    if fields:
        shape += ["-writes", "hset", "-members", str(fields)]
    call(build(), ["-task", "fill", "-addresses", address, *shape], keys / KEYS_A_SECOND_MIN)


def call(program: Path, arguments: Sequence[str], seconds: float = 0) -> str:
    """Run the program to its end and return its output; raise RuntimeError if it fails."""
    done = subprocess.run(
        [program, *arguments],
        check=False,
        capture_output=True,
        text=True,
        timeout=seconds + SPARE_SECONDS,
    )
    if done.returncode:
        raise RuntimeError(done.stderr.strip() or f"the load ended with {done.returncode}")
    return done.stdout


def read(counted: dict[str, object]) -> Run:
    """Compute rates and quantiles from the load generator's counts."""
    return _read(**counted)  # type: ignore[arg-type]  # as the Go program names and types them


def _read(
    *,
    seconds: float,
    commands: int,
    errors: int,
    first_error: str,
    latencies_us: list[tuple[float, int]],
    servers_cpu_seconds: float,
    load_cpu_seconds: float,
    other_cpu_seconds: float,
    process_cpu_seconds: Sequence[float] = (),
) -> Run:
    if not commands:
        raise RuntimeError(f"no command was done: {first_error or 'there was no answer'}")
    return Run(
        rate=commands / seconds,
        p50_ms=quantile(latencies_us, 0.5) / 1000,
        p99_ms=quantile(latencies_us, 0.99) / 1000,
        cpu_us=servers_cpu_seconds / commands * 1e6,
        load_cpu_us=load_cpu_seconds / commands * 1e6,
        other_cores=max(0.0, other_cpu_seconds) / seconds,
        errors=errors,
        first_error=first_error,
        process_cpu_us=tuple(each / commands * 1e6 for each in process_cpu_seconds),
    )


def quantile(latencies: Sequence[tuple[float, int]], share: float) -> float:
    """Return the latency that `share` of all stay below; each row is (latency, how often)."""
    rank = share * sum(count for _, count in latencies)
    seen = 0.0
    for latency, count in latencies:
        seen += count
        if seen >= rank:
            return latency
    raise ValueError("there are no latencies")
