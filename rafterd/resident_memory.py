"""The resident memory of a node, with the pages that its processes share counted once."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from rafterd.counters import Counter
from rafterd.multiraft.shared import SharedState

INTERVAL_SECONDS_MAX: Final = 30.0
MEASURED_BYTES_MAX: Final = 256 << 20
"""The kernel visits every page, so a larger process keeps its last result. Data is not shared."""


def node_resident_bytes(shared: SharedState) -> int:
    """Return `used_memory_rss`: the proportional set size of the shards and the supervisor."""
    shards = shared.total(Counter.MEMORY_BYTES) - shared.total(Counter.MEMORY_SHARED_BYTES)
    return max(0, shards) + shared.get(0, Counter.SUPERVISOR_MEMORY_BYTES)


class PageSharing:
    """Divides the resident memory of this process, in which a page that n share counts as 1/n.

    `own_bytes` is its part, and `others_bytes` the rest. Both are 0 if the system does not tell.
    """

    def __init__(self) -> None:
        self.own_bytes = self.others_bytes = 0
        self._due_seconds = 0.0
        self._interval_seconds = 0.5

    def poll(self, now_seconds: float, resident_bytes: int = 0) -> None:
        """Measure if that is due: often at first, while the process copies inherited pages."""
        if now_seconds < self._due_seconds or resident_bytes > MEASURED_BYTES_MAX:
            return
        self._due_seconds = now_seconds + self._interval_seconds
        self._interval_seconds = min(1.5 * self._interval_seconds, INTERVAL_SECONDS_MAX)
        try:
            text = Path("/proc/self/smaps_rollup").read_bytes()
        except OSError:
            return
        if found := re.search(rb"\nRss: +(\d+) kB\nPss: +(\d+) kB", text):
            self.own_bytes = int(found[2]) << 10
            self.others_bytes = (int(found[1]) << 10) - self.own_bytes
