"""A pytest plugin that shows which worker and which folders set the time of a parallel run."""

from collections import defaultdict
from typing import Any

import pytest

FOLDERS_SHOWN = 10


class WorkerTimes:
    """Adds up the time of the tests. `serial` names those that one worker must run."""

    def __init__(self, serial: tuple[str, ...]) -> None:
        self._serial = serial
        self._workers: dict[str, float] = defaultdict(float)
        self._serial_seconds: dict[str, float] = defaultdict(float)
        self._folders: dict[str, float] = defaultdict(float)
        self._last_files: dict[str, str] = {}

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if worker := getattr(report, "worker_id", ""):
            file = self._last_files[worker] = report.nodeid.partition("::")[0]
            self._workers[worker] += report.duration
            self._folders["/".join(file.split("/")[:2])] += report.duration
            if file.startswith(self._serial):
                self._serial_seconds[worker] += report.duration

    def pytest_terminal_summary(self, terminalreporter: Any) -> None:
        if not self._workers:
            return
        terminalreporter.section("time by worker and folder")
        for worker, seconds in sorted(self._workers.items()):
            terminalreporter.line(
                f"{seconds:5.0f} s {worker}: {self._serial_seconds[worker]:.0f} s in SERIAL, "
                f"ended with {self._last_files[worker]}"
            )
        for folder in sorted(self._folders, key=lambda name: -self._folders[name])[:FOLDERS_SHOWN]:
            terminalreporter.line(f"{self._folders[folder]:5.0f} s {folder}")
