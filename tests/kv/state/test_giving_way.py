"""Other threads get their turn only where interpreted code runs."""

import inspect
from collections.abc import Callable
from itertools import count
from types import SimpleNamespace

import pytest

from rafter_kv.state import giving_way
from rafter_kv.state.giving_way import WORK_SECONDS, give_way
from rafter_kv.state.image_frames import body_of
from rafter_kv.state.removed import free


def test_it_is_interpreted_in_every_build() -> None:
    assert inspect.isfunction(give_way)


@pytest.mark.parametrize("work", [free, body_of])
def test_a_thread_rests_while_it_frees_or_packs_many_parts(
    work: Callable[[list[list[bytes]]], object], monkeypatch: pytest.MonkeyPatch
) -> None:
    looks = count()
    rests: list[float] = []
    clock = SimpleNamespace(
        perf_counter=lambda: next(looks) * WORK_SECONDS / 9.5, sleep=rests.append
    )
    monkeypatch.setattr(giving_way, "time", clock)
    work([[b"member"] for _ in range(100)])
    assert rests == [WORK_SECONDS] * 10
