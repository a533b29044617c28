import threading
from collections.abc import Callable

import pytest

from rafter_kv.data.legacy.long_run import SLICE_STEPS, Abandoned, LongRun

Pause = Callable[[int], None]


def test_a_script_and_its_loop_run_in_turns() -> None:
    seen: list[str] = []

    def run(pause: Pause) -> int:
        for part in range(1, 4):
            seen.append(f"script {part}")
            pause(part * SLICE_STEPS)
        return 7

    work = LongRun(run).whole_incrementally()
    result = None
    while result is None:
        try:
            next(work)
            seen.append("loop")
        except StopIteration as end:
            result = end.value
    assert result == 7
    assert seen == ["script 1", "loop", "script 2", "loop", "script 3", "loop"]


def test_a_pause_comes_after_a_whole_slice() -> None:
    def run(pause: Pause) -> None:
        for steps in range(0, 2 * SLICE_STEPS, 1000):
            pause(steps)

    assert len([*LongRun(run).whole_incrementally()]) == 1


def test_a_scripts_exception_propagates() -> None:
    def run(_: Pause) -> None:
        raise ValueError("a bug")

    with pytest.raises(ValueError, match="a bug"):
        next(LongRun(run).whole_incrementally())


def test_an_abandoned_script_ends() -> None:
    ends: list[type[BaseException]] = []

    def run(pause: Pause) -> None:
        try:
            pause(SLICE_STEPS)
        except Abandoned as end:
            ends.append(type(end))
            raise

    threads = threading.active_count()
    work = LongRun(run).whole_incrementally()
    next(work)
    work.close()
    assert ends == [Abandoned]
    assert threading.active_count() == threads
