"""A backup that is taken while faults strike, and restored into a cluster of another shape.

Reads of the restored cluster join the history with the backup's start and end times, so the checker
verifies that it is one point in time.
"""

from __future__ import annotations

import asyncio
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from tests.cluster.kit import HOST, running_cluster
from tests.linear.history import History
from tests.nemesis import judge
from tests.nemesis.clients import Address, Recorder
from tests.nemesis.judge import Check
from tests.nemesis.workload import LEASES, Object

READER = 999
RETRY_SECONDS = 2.0
COMMAND_SECONDS = 120.0
PATIENCE_SECONDS = 120.0
"""For how long backups may fail. The images of one that was cut off refuse others for a minute."""


class Backup:
    """The backup of one round, in its directory. `addresses` may change meanwhile."""

    def __init__(self, directory: Path, addresses: Sequence[Address]) -> None:
        self._path = directory / "backup"
        self._addresses = addresses
        self._invoked = self._completed = 0
        self._error = "none was taken"

    async def take(self, after_seconds: float) -> None:
        """Try to take it, after some time, until that succeeds."""
        await asyncio.sleep(after_seconds)
        deadline = time.monotonic() + PATIENCE_SECONDS
        while time.monotonic() < deadline:
            self._invoked = time.monotonic_ns()
            self._error = await asyncio.to_thread(self._run, "backup", self._addresses)
            self._completed = time.monotonic_ns()
            if not self._error:
                return
            await asyncio.sleep(RETRY_SECONDS)

    async def restore(self, groups: int, objects: Sequence[Object], history: History) -> Check:
        """Restore it into one node with so many groups, and add to `history` what is there."""
        if self._error:
            return Check("restore", "no backup", [self._error])
        # The last read of a pool stands for what is left of it in the end.
        objects = [each for each in objects if each.sort not in ("pool", *LEASES)]
        recorder = Recorder()
        with running_cluster(self._path.with_name("restored"), 1, groups=groups) as cluster:
            address = HOST, cluster[1].client_port
            if error := self._run("restore", [address]):
                return Check("restore", "a backup", [error])
            check, _ = await judge.read_back({1: address}, objects, recorder)
        history.add_reads(recorder.history, READER, self._invoked, self._completed)
        return Check("restore", f"{len(objects)} objects", check.problems + recorder.strange)

    def _run(self, command: str, addresses: Sequence[Address]) -> str:
        """Run a command of rafter-cli on the file; return its error, empty if there is none."""
        endpoints = ",".join(f"{host}:{port}" for host, port in addresses)
        done = subprocess.run(
            [sys.executable, "-m", "rafter_kv.cli", "--endpoints", endpoints, command, self._path],
            capture_output=True, text=True, check=False, timeout=COMMAND_SECONDS,
        )  # fmt: skip
        return f"{command}: {done.stderr}" if done.returncode else ""
