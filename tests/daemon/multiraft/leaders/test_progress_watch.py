"""Judging the progress in applying. tests/sim/test_sick_nodes.py covers disks."""

from array import array
from types import SimpleNamespace
from typing import Any

import pytest

from rafterd.multiraft.counters import Condition, Counter, GroupCounter
from rafterd.multiraft.leaders.handicaps import Handicaps
from rafterd.multiraft.leaders.progress_watch import ProgressWatch
from tests.daemon.admin_kit import receive


class FakeReplica:
    def __init__(self, **fields: object) -> None:
        vars(self).update(fields)


@pytest.mark.parametrize(
    ("applied_per_second", "is_busy", "peer_ms", "expected", "lag_seconds"),
    [
        pytest.param([10], True, 0, Condition.HEALTHY, 0, id="keeps up"),
        pytest.param([2], True, 0, Condition.SLOW, 16, id="falls behind"),
        pytest.param([0, 0, 1], True, 0, Condition.SLOW, 19, id="each entry takes seconds"),
        pytest.param([0], False, 0, Condition.SLOW, 19, id="stuck"),
        pytest.param([2], True, 9000, Condition.HEALTHY, 16, id="all fall behind"),
        pytest.param([0], True, 0, Condition.HEALTHY, 19, id="one long command"),
        pytest.param([0] * 19 + [204], True, 0, Condition.HEALTHY, 0, id="has caught up"),
    ],
)
def test_a_replica_reports_its_lag_and_is_slow_if_it_alone_falls_behind(
    applied_per_second: list[int],
    is_busy: bool,
    peer_ms: int,
    expected: Condition,
    lag_seconds: int,
) -> None:
    node, counters = SimpleNamespace(applied=1, commit=5), memoryview(array("q", [0] * 128))
    replica: Any = FakeReplica(
        group=1, node=node, is_installing=False, is_busy=is_busy, voters=(1, 2, 3), words={}
    )
    host: Any = SimpleNamespace(
        active=[replica], replicas={1: replica}, take_sync_times=lambda: ([0.001], 0),
        probe_disk=lambda: None, shard_count=lambda _: 1,
    )  # fmt: skip
    watch = ProgressWatch(host, host, counters, lambda _: None, Handicaps(host, float))
    for second in range(20):
        node.commit += 10
        node.applied += applied_per_second[second % len(applied_per_second)]
        for peer in (2, 3):
            receive(watch, peer, 0, [["delays", 1, peer_ms]])
        watch.check(second, is_replayed=True)
    assert counters[Counter.CONDITION] == expected
    assert replica.words[GroupCounter.LAG_SECONDS] == counters[Counter.LAG_SECONDS] == lag_seconds
