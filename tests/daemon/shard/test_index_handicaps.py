from collections import Counter
from typing import Any
from unittest.mock import Mock

from rafterd.counters import GroupCounter
from rafterd.shard.group_metrics import GroupMetrics
from tests.kv.data.search.kit import Store


def test_a_restarted_replica_is_the_worse_leader_while_all_are_building() -> None:
    store = Store()
    store.groups[0].run(*[f"HSET k{at} t x" for at in range(300)], "FT.CREATE i SCHEMA t TAG")
    replica = Mock(group=1, machine=store.groups[0].machine, words=Counter(), proposals_count=0)
    memory = Mock(cache_bytes_max=lambda: 1 << 20)
    counters: Any = Counter()
    metrics = GroupMetrics(engine=Mock(active=[replica]), counters=counters, memory=memory)
    found = []
    for is_starting in (1, 0):
        replica.words[GroupCounter.IS_CATCHING_UP] = is_starting
        metrics.publish(0.0)
        found.append(metrics.handicaps[1])
    assert found[0] > found[1] > 0
