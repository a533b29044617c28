"""A pytest plugin that runs only the pending test files, and records each as soon as it ends."""

import json
from collections import Counter, defaultdict
from collections.abc import Sequence
from pathlib import Path

import pytest

from tools.release_check.records import Record, append_record


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add `--pending`."""
    parser.addoption("--pending", type=Path, help="a JSON file of test files and fingerprints")


def pytest_configure(config: pytest.Config) -> None:
    """Start to record the results."""
    config.pluginmanager.register(Recorder(config))


class Recorder:
    """Writes the records beside the file of `--pending`."""

    def __init__(self, config: pytest.Config) -> None:
        self._config = config
        self._pending: dict[str, str] = json.loads(config.option.pending.read_text())
        self._left: Counter[str] = Counter()
        self._failed: set[str] = set()
        self._missing: dict[str, set[str]] = defaultdict(set)

    def pytest_ignore_collect(self, collection_path: Path) -> bool | None:
        if not collection_path.match("test_*.py"):
            return None
        return str(collection_path.relative_to(self._config.rootpath)) not in self._pending or None

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        self.pytest_xdist_node_collection_finished([item.nodeid for item in session.items])

    @pytest.hookimpl(optionalhook=True)
    def pytest_xdist_node_collection_finished(self, ids: Sequence[str]) -> None:
        self._left = self._left or Counter(name.partition("::")[0] for name in ids)

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if not report.passed:
            self._record(self._note(report))

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        file = self._note(report)
        self._left[file] -= report.when == "teardown"
        if report.failed or not self._left[file]:
            self._record(file)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """Record the files in which no test was selected. They may be all that were pending."""
        if session.exitstatus in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED):
            session.exitstatus = pytest.ExitCode.OK
            for file in self._pending.keys() - self._left.keys():
                self._record(file)

    def _note(self, report: pytest.TestReport | pytest.CollectReport) -> str:
        file = report.nodeid.partition("::")[0]
        if report.failed:
            self._failed.add(file)
        elif isinstance(report.longrepr, tuple) and "not installed" in report.longrepr[2]:
            self._missing[file].add(report.longrepr[2].removeprefix("Skipped: "))
        return file

    def _record(self, file: str) -> None:
        if file in self._pending and not hasattr(self._config, "workerinput"):
            missing = "; ".join(sorted(self._missing[file]))
            record = Record(self._pending[file], file in self._failed, missing)
            append_record(self._config.option.pending.with_suffix(".records"), file, record)
