"""Runs the steps that have not passed on the present files, and reports their state."""

import json
import os
import shlex
import subprocess
import time
from collections.abc import Sequence
from enum import StrEnum
from pathlib import Path
from typing import NamedTuple

import click

from tools.release_check.inputs import Inputs, Tree, fingerprint
from tools.release_check.records import WHOLE, Record, append_record, read_records

RESULTS = Path("build", "release-check")
_NOT_INHERITED = ("ARGS", "MAKEFLAGS", "MAKELEVEL", "PYTEST_ADDOPTS", "RAFTER_COMPILED")
"""These would change what a step checks."""


class Step(NamedTuple):
    """A shell command that must succeed.

    `{seed}` in it stands for a number that its name and inputs determine. So each version gets
    fresh seeds, and repeating a failed step repeats the failure.
    """

    name: str
    command: str
    inputs: Inputs = Inputs.CODE
    modules: tuple[str, ...] = ()
    """The modules and packages of tests/ and bench/ that it runs. They add to its inputs."""
    tests: tuple[str, ...] = ()
    """The folders of a pytest command, which has `{tests}` in place of them. Each of their test
    files has its own inputs and result."""
    build: str = ""
    """A command to run first. Steps share it for as long as the code is unchanged."""
    obstacle: str = ""
    """Why this machine cannot run the step."""


class State(StrEnum):
    """How far a step is, on the present files."""

    PASSED = "passed"
    FAILED = "FAILED"
    PENDING = "pending"
    PARTIAL = "partial"
    UNAVAILABLE = "cannot run"


class Runner:
    """Keeps the results and logs of a checkout in its `RESULTS`."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._tree = Tree(root)
        self._builds: set[tuple[str, str]] = set()
        (root / RESULTS).mkdir(parents=True, exist_ok=True)

    def forget(self, step: Step) -> None:
        """Discard the results of a step."""
        self._file(step, "records").unlink(missing_ok=True)

    def run(self, step: Step) -> None:
        """Run what is left of a step, if the machine can."""
        if self.state(step)[0] in (State.PASSED, State.UNAVAILABLE):
            return
        click.echo(f"== {step.name}")
        began, wanted, records = time.monotonic(), self._fingerprints(step), self._records(step)
        whole = wanted.pop(WHOLE)
        command = step.command.replace("{seed}", str(int(fingerprint(step.name, whole)[:10], 16)))
        if step.tests:
            pending = {
                name: key for name, key in wanted.items() if records.get(name) != Record(key)
            }
            # If pytest has failed although every file has passed, any of them may be the cause.
            is_unexplained = not pending and WHOLE in records
            self._file(step, "json").write_text(json.dumps(wanted if is_unexplained else pending))
            options = f"-p tools.release_check.plugin --pending={RESULTS / step.name}.json"
            command = command.replace("{tests}", " ".join([options, *step.tests]))
        self._build(step)
        has_passed = self._execute(step, command)
        append_record(self._file(step, "records"), WHOLE, Record(whole, not has_passed))
        self._tree = Tree(self._root)
        click.echo(f"== {step.name}: {self.state(step)[0]} after {time.monotonic() - began:.0f} s")

    def state(self, step: Step) -> tuple[State, str]:
        """Return the state of a step, and its explanation."""
        if step.obstacle:
            return State.UNAVAILABLE, step.obstacle
        wanted, records = self._fingerprints(step), self._records(step)
        if failed := [name for name, record in records.items() if record.has_failed]:
            return State.FAILED, " ".join([f"{RESULTS / step.name}.log", *filter(None, failed)])
        if left := wanted.keys() - records.keys():
            if step.tests:
                return State.PENDING, f"{len(left - {WHOLE})} of {len(wanted) - 1} files left"
            return State.PENDING, "its inputs have changed" * self._file(step, "records").exists()
        if missing := {record.missing for record in records.values() if record.missing}:
            return State.PARTIAL, "; ".join(sorted(missing))
        return State.PASSED, ""

    def report(self, steps: Sequence[Step]) -> bool:
        """Print the states, and return whether all that this machine can run has passed."""
        states = []
        for step in steps:
            state, detail = self.state(step)
            click.echo(f"{step.name:24} {state:11} {detail}".rstrip())
            states.append(state)
        click.echo(", ".join(f"{states.count(each)} {each}" for each in State if each in states))
        return State.FAILED not in states and State.PENDING not in states

    def _file(self, step: Step, suffix: str) -> Path:
        return self._root / RESULTS / f"{step.name}.{suffix}"

    def _fingerprints(self, step: Step) -> dict[str, str]:
        keys = {
            name: key for name, key in self._tree.test_files.items() if name.startswith(step.tests)
        }
        keys[WHOLE] = fingerprint(keys)
        common = self._tree.of_program(step.inputs, step.modules)
        return {name: fingerprint(key, common, step.command) for name, key in keys.items()}

    def _records(self, step: Step) -> dict[str, Record]:
        """Return the results that are valid for the present files."""
        wanted, records = self._fingerprints(step), read_records(self._file(step, "records"))
        return {
            name: each for name, each in records.items() if each.fingerprint == wanted.get(name)
        }

    def _build(self, step: Step) -> None:
        key = step.build, self._tree.fingerprints[Inputs.CODE]
        if step.build and key not in self._builds and not self._execute(step, step.build):
            raise click.ClickException(f"{step.name} needs `{step.build}`, which has failed")
        self._builds.add(key)

    def _execute(self, step: Step, command: str) -> bool:
        log = shlex.quote(str(self._file(step, "log")))
        shell = ["bash", "-o", "pipefail", "-c", f"(date; set -x; {command}) 2>&1 | tee -ai {log}"]
        environment = {
            name: text for name, text in os.environ.items() if name not in _NOT_INHERITED
        }
        return subprocess.call(shell, cwd=self._root, env=environment) == 0
