"""When a shard counts as saturated."""

import asyncio
import time

import pytest
import uvloop

from rafterd.counters import Counter
from rafterd.multiraft.shared import SharedState
from rafterd.shard.saturation import Clocks, SaturationGauge, busy_clock


@pytest.mark.parametrize(
    ("busy", "cpu", "syncs", "queue_seconds", "expected"),
    [
        pytest.param(0.6, 0.6, 0, 0, (60, 0), id="has time left"),
        pytest.param(1, 0.1, 0, 0, (100, 1), id="on a quota, with its backlog in the sockets"),
        pytest.param(0.3, 0.3, 0, 0.2, (30, 1), id="queues for a leader elsewhere"),
        pytest.param(1, 0.2, 800, 0, (20, 0), id="one client waits for each short sync"),
        pytest.param(1, 0.1, 10, 0, (100, 1), id="slow syncs run beside the loop"),
    ],
)
def test_a_shard_is_saturated_while_its_loop_never_rests_or_commands_queue(
    busy: float, cpu: float, syncs: int, queue_seconds: float, expected: tuple[int, int]
) -> None:
    counters = SharedState(1, 1).counter_words(0)
    gauge = SaturationGauge(counters)
    for second in range(4):
        assert not counters[Counter.IS_SATURATED], "a short burst does not count"
        counters[Counter.WAL_SYNCS_TOTAL] += syncs
        counters[Counter.WAL_SYNC_MICROSECONDS_TOTAL] += 800_000 if syncs else 0
        gauge.measure(Clocks(second, second * busy, second * cpu), queue_seconds)
    assert (counters[Counter.BUSY_PERCENT], counters[Counter.IS_SATURATED]) == expected
    for second in range(4, 7):
        gauge.measure(Clocks(second, 3 * busy, 3 * cpu), 0)
    assert not counters[Counter.IS_SATURATED]


def test_a_loop_is_busy_while_it_gets_no_cpu_but_not_while_it_waits_for_events() -> None:
    async def main() -> None:
        clock = busy_clock(asyncio.get_running_loop())
        began, before = time.monotonic(), clock()
        time.sleep(0.02)  # noqa: ASYNC251 - as a quota does
        assert clock() - before >= 0.019
        for _ in range(5):
            await asyncio.sleep(0.02)
        assert clock() - before < time.monotonic() - began - 0.01

    uvloop.run(main())
