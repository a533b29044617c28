"""Judging the progress in applying. tests/sim/test_sick_nodes.py covers disks."""

from array import array
from types import SimpleNamespace
from typing import Any

import pytest

from rafterd.multiraft.counters import Condition, Counter
from rafterd.multiraft.leaders.progress_watch import ProgressWatch
from tests.daemon.admin_kit import receive


@pytest.mark.parametrize(
    ("applied_per_second", "is_busy", "peer_ms", "expected"),
    [
        pytest.param(10, True, 0, Condition.HEALTHY, id="keeps up"),
        pytest.param(2, True, 0, Condition.SLOW, id="falls behind"),
        pytest.param(0, False, 0, Condition.SLOW, id="stuck"),
        pytest.param(2, True, 9000, Condition.HEALTHY, id="all fall behind"),
        pytest.param(0, True, 0, Condition.HEALTHY, id="one long command"),
    ],
)
def test_a_replica_is_slow_if_it_alone_falls_behind_in_applying(
    applied_per_second: int, is_busy: bool, peer_ms: int, expected: Condition
) -> None:
    node, counters = SimpleNamespace(applied=1, commit=5), memoryview(array("q", [0] * 128))
    replica = SimpleNamespace(
        group=1, node=node, is_installing=False, is_busy=is_busy, voters=(1, 2, 3)
    )
    host: Any = SimpleNamespace(
        active=[replica], replicas={1: replica}, take_sync_times=lambda: ([0.001], 0),
        probe_disk=lambda: None, shard_count=lambda _: 1,
    )  # fmt: skip
    watch = ProgressWatch(host, host, counters, lambda _: None)
    for _ in range(20):
        node.commit += 10
        node.applied += applied_per_second
        for peer in (2, 3):
            receive(watch, peer, 0, [["delays", 1, peer_ms]])
        watch.check(is_replayed=True)
    assert counters[Counter.CONDITION] == expected
