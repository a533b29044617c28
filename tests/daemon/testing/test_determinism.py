"""A seed determines a run: its trace is the same whenever and wherever it runs."""

from __future__ import annotations

import asyncio
import functools
import inspect
import os
import random
import secrets
import subprocess
import sys
import time
from pathlib import Path

import pytest

from rafterd.testing.determinism import determined_by
from rafterd.testing.world import World
from tests.daemon.testing.kit import Bench
from tests.sim.plans import quick
from tests.sim.simulation import Result, Simulation

ROOT = Path(__file__).parents[3]


@functools.cache
def first_run(seed: int) -> Result:
    return Simulation(seed, change=quick).run()


@pytest.mark.slow
@pytest.mark.parametrize("seed", [14, 20])
def test_a_run_has_the_same_trace_again(seed: int) -> None:
    first = first_run(seed)
    again = Simulation(seed, change=quick).run()
    assert first.digest == again.digest
    assert first.tally == again.tally
    assert first.history.operations == again.history.operations


@pytest.mark.slow
def test_another_seed_has_another_trace() -> None:
    assert first_run(14).digest != first_run(20).digest


@pytest.mark.slow
def test_the_trace_does_not_depend_on_the_hashes_of_strings() -> None:
    other = "2" if os.environ.get("PYTHONHASHSEED") == "1" else "1"
    printed = subprocess.run(
        [sys.executable, "-m", "tests.sim", "--quick", "--seed", "14"],
        cwd=ROOT, env=os.environ | {"PYTHONHASHSEED": other}, capture_output=True, check=True,
        text=True,
    ).stdout  # fmt: skip
    assert f"trace {first_run(14).digest}," in printed


@pytest.mark.slow
def test_time_and_randomness_are_simulated_until_the_end() -> None:
    real = (time.time, time.perf_counter, time.sleep, os.urandom, secrets.randbits)
    drawn = []
    for _ in range(2):
        world = World(7)
        with determined_by(world):
            assert time.monotonic() == time.perf_counter() == world.now
            time.sleep(1000.0)
            drawn.append((os.urandom(8), secrets.randbits(64)))
    assert drawn[0] == drawn[1]
    assert (time.time, time.perf_counter, time.sleep, os.urandom, secrets.randbits) == real


def test_no_process_code_runs_after_the_simulation_ends() -> None:
    words: list[str] = []

    async def work() -> None:
        try:
            await asyncio.sleep(60.0)
        finally:
            words.append("first")
            await asyncio.sleep(1.0)
            words.append("never")

    bench = Bench()
    with determined_by(bench.world):
        coroutine = work()
        bench.near.create_task(coroutine)
        bench.run()
        assert not words
    assert words == ["first"]
    assert inspect.getcoroutinestate(coroutine) == inspect.CORO_CLOSED


@pytest.mark.slow
def test_a_task_that_begins_during_the_end_stays_in_the_simulation() -> None:
    """Any other loop would keep the whole world alive."""
    tasks: list[asyncio.Task[None]] = []
    cleanup = asyncio.sleep(1.0)

    async def work() -> None:
        try:
            await asyncio.sleep(60.0)
        finally:
            tasks.append(asyncio.ensure_future(cleanup))

    bench = Bench()
    with determined_by(bench.world):
        bench.near.create_task(work())
        bench.run()
    assert [task.get_loop() for task in tasks] == [bench.near]
    assert inspect.getcoroutinestate(cleanup) == inspect.CORO_CLOSED


@pytest.mark.slow
def test_a_generator_without_a_seed_is_not_determined() -> None:
    """So none may be made while a simulation runs: the real code takes one from its environment."""
    values = set()
    for _ in range(2):
        with determined_by(World(7)):
            values.add(random.Random().random())
    assert len(values) == 2
