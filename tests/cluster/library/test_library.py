"""Nodes within programs of their own: `kill -9`, silence and restarts."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.library.library_node import NODES, PROXY_HOST
from tests.cluster.releases import RELEASES, ROOT, packages_of
from tests.faults.proxy import CUT, Proxy
from tests.support.ports import free_ports

DEADLINE_SECONDS = 60.0


class Program:
    """One process with a node in it."""

    def __init__(self, number: int, first_port: int, directory: Path, code: Path | None = None):
        self._command = [
            sys.executable, "-m", "tests.cluster.library.library_node",
            str(number), str(first_port),
            str(directory / str(number)),
        ]  # fmt: skip
        self._log = (directory / f"{number}.log").open("ab")
        self.start(code)

    def start(self, code: Path | None = None) -> None:
        """`code` has the packages of another version."""
        self.process = subprocess.Popen(
            self._command,
            cwd=code,
            env=os.environ | {"PYTHONPATH": str(ROOT)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._log,
            text=True,
        )

    def send(self, line: str) -> None:
        assert self.process.stdin
        self.process.stdin.write(line + "\n")
        self.process.stdin.flush()

    def answer(self) -> str:
        assert self.process.stdout
        return self.process.stdout.readline().rpartition(" ")[2].strip()

    def ask(self, line: str) -> str:
        self.send(line)
        return self.answer()

    def kill(self) -> None:
        self.process.kill()
        self.process.communicate()

    def stop(self) -> int:
        self.process.communicate(timeout=DEADLINE_SECONDS)
        return self.process.returncode

    def close(self) -> None:
        self._log.close()


class Network:
    """A proxy before each node, through which the others reach it."""

    def __init__(self, proxies: dict[int, Proxy]) -> None:
        self._proxies = proxies

    def cut_off(self, node: int) -> None:
        """Partition a node from all others."""
        for to, proxy in self._proxies.items():
            proxy.set(CUT, CUT, node=None if to == node else node)

    def heal(self) -> None:
        for proxy in self._proxies.values():
            proxy.heal()
            proxy.reset()


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[tuple[list[Program], Network]]:
    with running(tmp_path) as started:
        yield started


@contextlib.contextmanager
def running(tmp_path: Path, code: Path | None = None) -> Iterator[tuple[list[Program], Network]]:
    first_port = free_ports(NODES + 1)
    with contextlib.ExitStack() as stack:
        proxies = {}
        for node in range(1, NODES + 1):
            port = first_port + node
            proxy = Proxy(("127.0.0.1", port), host=PROXY_HOST, port=port, is_framed=True)
            proxies[node] = stack.enter_context(proxy)
        programs = [Program(node, first_port, tmp_path, code) for node in proxies]
        yield programs, Network(proxies)
        for program in programs:
            if program.process.poll() is None:
                program.kill()
            program.close()


@pytest.fixture
def programs(cluster: tuple[list[Program], Network]) -> list[Program]:
    return cluster[0]


def test_a_killed_program_loses_nothing_and_rejoins(
    programs: list[Program],
) -> None:
    total = 0
    for victim in programs:
        others = [program for program in programs if program is not victim]
        for program in programs:
            total += 1
            assert int(program.ask("1")) == total
        # Under way while the victim dies, which may lead: once, and with a result.
        for program in others:
            for _ in range(10):
                program.send("1")
        victim.kill()
        answers = [int(program.answer()) for program in others for _ in range(10)]
        assert sorted(answers) == [*range(total + 1, total + 21)]
        total += 20
        victim.start()
        assert int(victim.ask("read")) == total
    assert [program.stop() for program in programs] == [0, 0, 0]


def test_a_paused_program_serves_no_stale_reads(programs: list[Program]) -> None:
    assert int(programs[0].ask("1")) == 1
    for number, silent in enumerate(programs):
        silent.process.send_signal(signal.SIGSTOP)
        other = programs[(number + 1) % 3]
        assert int(other.ask("1")) == number + 2
        silent.send("read")
        silent.process.send_signal(signal.SIGCONT)
        assert int(silent.answer()) == number + 2
    assert [program.stop() for program in programs] == [0, 0, 0]


def test_a_program_that_is_cut_off_learns_what_it_missed(
    cluster: tuple[list[Program], Network],
) -> None:
    programs, network = cluster
    total = int(programs[0].ask("1"))
    for number, program in enumerate(programs, 1):
        others = [other for other in programs if other is not program]
        network.cut_off(number)
        program.send("1")  # perhaps as a leader that does not know that it was replaced
        for other in others:
            total += 1
            assert int(other.ask("1")) == total
        network.heal()
        total += 1
        assert int(program.answer()) == total
        assert {int(each.ask("read")) for each in programs} == {total}


@pytest.mark.parametrize("level", [2, pytest.param(3, marks=pytest.mark.long)])
def test_data_without_catalogs_or_stamps_serves_after_a_restart_of_all_nodes(
    tmp_path: Path, level: int
) -> None:
    with running(tmp_path, packages_of(RELEASES[level])) as (programs, _):
        totals = [program.ask("1") for program in programs]
        for program in programs:
            program.stop()
        for program in programs:
            program.start()
        totals += [program.ask("1") for program in programs]
        assert [*map(int, totals)] == [*range(1, 7)]
        assert len([*tmp_path.glob("*/catalog")]) == NODES


@pytest.mark.long
def test_a_rolling_upgrade_from_the_last_release_keeps_serving(tmp_path: Path) -> None:
    with running(tmp_path, packages_of(RELEASES[max(RELEASES)])) as (programs, _):
        totals = [program.ask("1") for program in programs]
        for upgraded in programs:
            upgraded.stop()
            upgraded.start()
            totals += [program.ask("1") for program in programs]
        assert [*map(int, totals)] == [*range(1, 13)]
