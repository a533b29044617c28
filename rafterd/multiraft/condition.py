"""The condition of a node, which `rafterd.multiraft.leaders.progress_watch` determines."""

from typing import Final

from rafterd.multiraft.counters import Condition, Counter
from rafterd.multiraft.shared import SharedState

STALLED_SECONDS: Final = 3


def condition_of(shared: SharedState) -> Condition:
    """Return the condition of a node: the worst of its shards, since they share a disk."""
    if shared.total(Counter.IS_UNRESPONSIVE):
        return Condition.STALLED
    return Condition(max(shared.get(shard, Counter.CONDITION) for shard in range(shared.shards)))
