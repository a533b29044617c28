"""The interface of a compared cluster, and process management for etcd and Redis."""

from __future__ import annotations

import contextlib
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Protocol

from bench.compare.load import BUILD

END_SECONDS = 30.0


class Members(Protocol):
    """Three running servers, or one."""

    def pids(self) -> list[int]:
        """Return all their processes."""

    def load(self) -> list[str]:
        """Return the load generator's options."""


@contextlib.contextmanager
def directory_of(server: str) -> Iterator[Path]:
    """Make a directory for the data of servers, and remove it in the end.

    It is beside the load generator: /tmp may be in memory, where a sync costs nothing.
    """
    BUILD.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=f"{server}-", dir=BUILD) as directory:
        yield Path(directory)


class Processes:
    """Servers that were started here, and end here."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.running: dict[int, subprocess.Popen[bytes]] = {}

    def start(self, number: int, command: Sequence[str]) -> None:
        """Start a server; its output goes to a file of its own."""
        with (self.directory / f"{number}.log").open("ab") as log:
            self.running[number] = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self.directory
            )

    def pids(self) -> list[int]:
        """Return the processes that run."""
        return [process.pid for process in self.running.values()]

    def check(self) -> None:
        """Raise RuntimeError with the end of its log if a member has exited."""
        for number, process in self.running.items():
            if process.poll() is not None:
                log = (self.directory / f"{number}.log").read_text(errors="replace")
                raise RuntimeError(f"a server ended with {process.returncode}:\n{log[-2000:]}")

    def terminate(self, number: int) -> None:
        """Ask one to end, and wait until it has."""
        process = self.running.pop(number)
        process.terminate()
        process.wait(END_SECONDS)

    def kill(self, number: int) -> None:
        """Kill -9 one, and wait until it is gone."""
        process = self.running.pop(number)
        process.kill()
        process.wait(END_SECONDS)

    def stop(self) -> None:
        """End all."""
        for number in list(self.running):
            self.kill(number)
