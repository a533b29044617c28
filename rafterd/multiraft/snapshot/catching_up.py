"""Keeps a leader's log for the followers that catch up from a snapshot.

The log is never compacted beyond a snapshot with an open reader. So the snapshot stays open while
its receiver restores it and fetches the entries after it. Otherwise a follower that is slower than
two snapshots would need the next one each time.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final

from rafter_storage.snapshot_reader import SnapshotReader
from rafterd.multiraft.engine.replica import Replica

CATCH_UP_SECONDS_MAX: Final = 1800.0
"""How long the log is kept after the transfer. A full disk ends that earlier."""
SILENT_SECONDS_MAX: Final = 10.0


@dataclass
class _Follower:
    leader: Replica
    reader: SnapshotReader
    since_seconds: float
    heard_seconds: float


class CatchingUp:
    """Use it on the shard's loop."""

    def __init__(self, replicas: Mapping[int, Replica], now_seconds: Callable[[], float]) -> None:
        self._replicas = replicas
        self._now_seconds = now_seconds
        self._followers: dict[tuple[int, int], _Follower] = {}

    def begin(self, group: int, node: int, reader: SnapshotReader) -> None:
        """Keep a snapshot open that is being sent to a node."""
        self.end(group, node)
        now_seconds = self._now_seconds()
        follower = _Follower(self._replicas[group], reader, now_seconds, now_seconds)
        self._followers[group, node] = follower

    def end(self, group: int, node: int) -> None:
        """Keep nothing more for a node."""
        if follower := self._followers.pop((group, node), None):
            follower.reader.close()

    def poll(self) -> None:
        """Release what is no longer needed. Call it several times a second."""
        now_seconds = self._now_seconds()
        for (group, node), follower in [*self._followers.items()]:
            leader = follower.leader
            progress = leader.node.status().progress.get(leader.id_on(node))
            if progress is not None and progress.recent_active:
                follower.heard_seconds = now_seconds
            if progress is not None and progress.pending_snapshot:
                follower.since_seconds = now_seconds
            if (
                progress is None
                or leader.is_condemned
                or progress.match >= leader.snapshot_index
                or now_seconds > follower.heard_seconds + SILENT_SECONDS_MAX
                or now_seconds > follower.since_seconds + CATCH_UP_SECONDS_MAX
            ):
                self.end(group, node)

    def close(self) -> None:
        """Release all snapshots."""
        for key in [*self._followers]:
            self.end(*key)
