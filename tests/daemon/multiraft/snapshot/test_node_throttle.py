"""The rate of snapshots on a node with eight shards, in virtual time."""

import pytest

from rafterd.multiraft.shared import SharedState
from rafterd.multiraft.snapshot.node_throttle import NodeThrottle

RATE, CHUNK = 4 << 20, 256 << 10


@pytest.mark.parametrize(
    ("seconds_alone", "ends"),
    [([20], [20]), ([20] * 8, [160] * 8), ([10, 20, 40], [30, 50, 70])],
)
def test_the_shards_that_send_share_the_whole_rate(
    seconds_alone: list[int], ends: list[int]
) -> None:
    shared = SharedState(8, 1)
    throttles = [NodeThrottle(RATE, 0.0, shared, shard) for shard in range(8)]
    left = [seconds * RATE for seconds in seconds_alone]
    clocks = [0.0] * len(left)
    while sending := [shard for shard, size in enumerate(left) if size]:
        shard = min(sending, key=clocks.__getitem__)
        clocks[shard] += throttles[shard].reserve(CHUNK, clocks[shard])
        left[shard] -= CHUNK
    assert clocks == pytest.approx(ends, rel=0.02)
