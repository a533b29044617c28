"""The READ_INDEX request, which a follower sends in place of a batch of reads.

It lists the keys that the reads use, or a sample of them, because the leader chooses what to evict.
"""

from typing import Final

from rafter_core.sessions.batch import Batch
from rafter_kv.data.machine.direct_requests import ReadIndex
from rafter_kv.data.machine.plain_reads import touched_keys
from rafter_kv.data.state.databases import DATABASE_NUMBERS, Databases, split_database
from rafter_kv.results import Arguments
from rafterd.multiraft.routing.batch_forming import NO_WRITES

KEYS_PER_SECOND: Final = 1000
"""How many keys a shard reports. Above this rate it samples, since a report costs nearly a read."""
EVICTION_KEYS_PER_SECOND: Final = 10_000
BURST_KEYS: Final = 4096
_DATABASE_NAMES: Final = tuple(DATABASE_NUMBERS)


class IndexRequests:
    """Builds the requests of one shard."""

    def __init__(self) -> None:
        self._allowed_keys = float(BURST_KEYS)
        self._last_seconds = 0.0
        self._position = 0

    def build(self, batch: Batch, now_seconds: float, has_eviction: bool = False) -> Batch:
        """Return the request for a batch of plain reads."""
        commands = batch.commands
        rate = EVICTION_KEYS_PER_SECOND if has_eviction else KEYS_PER_SECOND
        earned = (now_seconds - self._last_seconds) * rate
        allowed = min(float(BURST_KEYS), self._allowed_keys + earned)
        used: list[bytes] = []
        for _ in range(len(commands)):
            if allowed <= 0:
                break
            self._position += 1  # rotates, so that no position in a batch is preferred
            database, command = split_database(commands[self._position % len(commands)])
            for key in touched_keys(command):
                used += (_DATABASE_NAMES[database], key)
                allowed -= 1
        self._allowed_keys, self._last_seconds = allowed, now_seconds
        return Batch(batch.group, 0, 0, 0, [ReadIndex.encode(len(commands), used)], [], NO_WRITES)


def touch_reported(databases: Databases, used: Arguments) -> None:
    """Mark the keys of a `ReadIndex` as used."""
    for at in range(1, len(used), 2):
        databases.find(DATABASE_NUMBERS.get(used[at - 1], 0)).touch(used[at])
