"""A change of `node.shards`: the groups move to new logs before the node serves."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable

from rafter_core.log_event import LogEvent
from rafter_storage.data_directory import DataDirectory
from rafter_storage.identity import Identity
from rafter_storage.layout_writer import ReshardingProgress
from rafter_storage.shard_count import apply_shard_count
from rafterd.config.schema import Config
from rafterd.multiraft.placement import shard_of_group
from rafterd.supervisor.notify import Notifier

logger = logging.getLogger(f"rafter.{__name__}")

REPORT_SECONDS = 5.0
"""Time between two reports of the progress."""
EXTENSION_SECONDS = 60.0
"""How much more time the start asks for, at each report: far more than REPORT_SECONDS."""


def reshard(
    config: Config, directory: DataDirectory, identity: Identity, notifier: Notifier
) -> Identity:
    """Give each configured shard a log, and move the groups there if `node.shards` has changed.

    Returns the identity of the directory from now on, which is durable. Raises StorageError; the
    node can then start with the old number of shards.
    """
    shards = config.node.shards
    has_changed = identity.shards not in (0, shards)
    if has_changed:
        logger.info(LogEvent("node.shards changes", before=identity.shards, now=shards))
    new_identity = apply_shard_count(
        directory,
        identity,
        shards,
        shard_of=shard_of_group,
        segment_bytes=config.storage.segment_bytes,
        report=ReshardingReporter(notifier, time.monotonic),
    )
    if has_changed:
        logger.info(LogEvent("node.shards has changed", before=identity.shards, now=shards))
    return new_identity


class ReshardingReporter:
    """Logs the progress of a change of `node.shards`, at most once in REPORT_SECONDS.

    Each report also extends the time-out of the service manager for the start.
    """

    def __init__(self, notifier: Notifier, now_seconds: Callable[[], float]) -> None:
        self._notifier = notifier
        self._now_seconds = now_seconds
        self._next_seconds = now_seconds()

    def __call__(self, progress: ReshardingProgress) -> None:
        """Report the progress, if a report is due."""
        now_seconds = self._now_seconds()
        if now_seconds < self._next_seconds:
            return
        self._next_seconds = now_seconds + REPORT_SECONDS
        self._notifier.send(f"EXTEND_TIMEOUT_USEC={int(EXTENSION_SECONDS * 1e6)}")
        logger.info(LogEvent("groups are copied", **progress._asdict()))
