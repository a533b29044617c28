"""Finds the keys that cross-group transactions keep locking, as those of a job queue.

Such transactions wait for each other, so a queue whose keys span groups runs at a fraction of its
rate although no shard is busy. The leaders see this wherever the clients are connected. They look
at their locks once a second, so a transaction costs nothing more.
"""

import logging
from collections import Counter, deque
from collections.abc import Iterable
from itertools import islice
from typing import Final

from rafter_core.log_event import LogEvent
from rafter_kv.server.front_end.monitoring.load_profile import LABEL_BYTES_MAX

logger = logging.getLogger(f"rafter.{__name__}")

SAMPLES: Final = 20
"""The last so many samples count."""
HOLDERS_MIN: Final = 5
"""A key recurs if they show it locked by so many transactions. One long lock counts once."""
KEYS_MAX: Final = 8
"""So many recurring keys are named."""
LOG_SECONDS: Final = 600.0
_LOCKS_MAX: Final = 16
_KEYS_PER_LOCK: Final = 32
"""The keys that a script declares come first, before those that it computes."""

Locks = Iterable[tuple[int, Iterable[bytes] | None]]
"""The number of each transaction, and its keys; None if it locks a whole group."""


class RecurringLocks:
    """The recurring keys in the groups that one shard leads."""

    def __init__(self) -> None:
        self._samples: deque[dict[bytes, int]] = deque(maxlen=SAMPLES)
        self._next_log_seconds = float("-inf")
        self.keys: list[bytes] = []
        """The most frequent first. Long names are cut off."""

    def sample(self, locks: Locks, now_seconds: float) -> None:
        """Take the locks that are held now, and update `keys`. Call it once a second."""
        self._samples.append({
            key[:LABEL_BYTES_MAX]: number
            for number, keys in islice(locks, _LOCKS_MAX)
            for key in islice(keys or (), _KEYS_PER_LOCK)
        })  # fmt: skip
        held = dict.fromkeys(pair for sample in self._samples for pair in sample.items())
        holders = Counter(key for key, _ in held)
        self.keys = [key for key, count in holders.most_common(KEYS_MAX) if count >= HOLDERS_MIN]
        if self.keys and now_seconds >= self._next_log_seconds:
            self._next_log_seconds = now_seconds + LOG_SECONDS
            names = b" ".join(self.keys).decode(errors="backslashreplace")
            logger.info(LogEvent("keys span groups", keys=names))
