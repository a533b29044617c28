from __future__ import annotations

import mmap
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from rafter_transport import Channel
from rafterd.counters import Counter, PeerCounter
from rafterd.multiraft.shared import SharedState
from rafterd.shard.memory.process_metrics import ProcessMetrics, publish_peers
from tests.transport.support import Peer, addresses, make_hello, run


@pytest.fixture
def words() -> memoryview:
    return SharedState(1, 1).counter_words(0)


@pytest.fixture
def metrics(words: memoryview) -> Iterator[ProcessMetrics]:
    metrics = ProcessMetrics(words)
    yield metrics
    os.close(metrics._memory_file)


def test_memory_and_its_growth_since_the_start_are_published(
    metrics: ProcessMetrics, words: memoryview
) -> None:
    metrics.publish_memory()
    before = words[Counter.MEMORY_GROWTH_BYTES]
    assert words[Counter.MEMORY_BYTES] > before
    data = mmap.mmap(-1, 64 << 20, mmap.MAP_PRIVATE)  # the heap might reuse resident pages
    data[:: mmap.PAGESIZE] = b"x" * (len(data) // mmap.PAGESIZE)
    metrics.publish_memory()
    assert words[Counter.MEMORY_GROWTH_BYTES] - before > len(data) // 2


def test_pages_of_a_mapped_file_are_resident_but_no_growth(
    metrics: ProcessMetrics, words: memoryview, tmp_path: Path
) -> None:
    size_bytes = 64 << 20
    with (tmp_path / "library").open("w+b") as file:
        file.truncate(size_bytes)
        metrics.publish_memory()
        resident, growth = words[Counter.MEMORY_BYTES], words[Counter.MEMORY_GROWTH_BYTES]
        with mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as pages:
            assert pages.find(b"x") == -1
            metrics.publish_memory()
    assert words[Counter.MEMORY_BYTES] - resident > size_bytes // 2
    assert words[Counter.MEMORY_GROWTH_BYTES] - growth < size_bytes // 8


def test_cpu_time_grows_and_the_system_has_a_part_of_it(
    metrics: ProcessMetrics, words: memoryview
) -> None:
    metrics.publish_time()
    assert words[Counter.CPU_MICROSECONDS_TOTAL] > 0
    assert words[Counter.CPU_SYSTEM_MICROSECONDS_TOTAL] <= words[Counter.CPU_MICROSECONDS_TOTAL]


def test_the_greatest_lag_since_the_last_time_is_published(
    metrics: ProcessMetrics, words: memoryview
) -> None:
    for lag_seconds in (0.25, 0.5, 0.125):
        metrics.record_lag(lag_seconds)
    metrics.publish_time()
    assert words[Counter.LOOP_LAG_MICROSECONDS_MAX] == 500_000
    metrics.publish_time()
    assert words[Counter.LOOP_LAG_MICROSECONDS_MAX] == 0


def test_peer_counters_match_the_exchanger() -> None:
    async def main() -> None:
        nodes = addresses(1, 2)
        shared = SharedState(1, 1, (1, 2))
        async with Peer(make_hello(1), nodes) as first, Peer(make_hello(2), nodes) as second:
            await first.until_up(2)
            first.send(2, 0, Channel.REQUEST, b"x" * 500)
            await second.recorder.until(lambda: bool(second.recorder.of(Channel.REQUEST)))
            publish_peers(shared, 0, first.exchanger)
            # A node that the words do not foresee is left out.
            publish_peers(SharedState(1, 1), 0, first.exchanger)
        words = shared.peer_words(0, 2)
        assert words is not None
        assert words[PeerCounter.FRAMES_SENT_TOTAL] == words[PeerCounter.LINKS_UP] == 1
        assert words[PeerCounter.BYTES_SENT_TOTAL] > 500
        assert words[PeerCounter.ROUND_TRIP_MICROSECONDS] > 0

    run("uvloop", main())
