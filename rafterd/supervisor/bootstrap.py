"""Keeps an empty node from bootstrapping a cluster other than the one that it belongs to.

If the configuration omits the number of groups, a new cluster has one. Release 0.1.0 created eight,
and the number is a part of the cluster id, so a node with data reads it from its identity. Several
initial members wait for each other: see `rafterd.shard.founding`. For a sole one, see `Probation`.
"""

from __future__ import annotations

import logging
import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from rafter_core.log_event import LogEvent
from rafter_storage.data_directory import DataDirectory
from rafter_storage.errors import DataDirectoryError, StorageError
from rafter_storage.file_system import REAL_FILE_SYSTEM
from rafter_storage.identity import OtherIdentityError, check_identity
from rafterd.config.joining import NEW_CLUSTER_FILE
from rafterd.config.schema import Config
from rafterd.counters import Counter
from rafterd.multiraft.settings import EARLIER_GROUPS
from rafterd.multiraft.shared import SharedState
from rafterd.supervisor.node_identity import identity_from_config

logger = logging.getLogger(f"rafter.{__name__}")

PROBATION_SECONDS: Final = 600.0
STOOD_DOWN_FILE: Final = "stood-down"


def with_stored_groups(config: Config) -> Config:
    """Return the configuration with the groups of its data directory. Changes nothing on disk."""
    if not config.cluster.is_automatic:
        return config
    path = Path(os.path.realpath(config.node.data_dir))
    try:
        check_identity(DataDirectory(path, None, REAL_FILE_SYSTEM), identity_from_config(config))
    except OtherIdentityError as error:
        return config.with_earlier_groups() if error.found.groups == EARLIER_GROUPS else config
    except StorageError:
        return config  # reported when the directory is opened
    return config


class Probation:
    """Stops a sole initial member that turns out to be the emptied first node of a grown cluster.

    Such a node knows no peers, so it bootstraps a second cluster; only their calls can tell it.
    Calls count until the cluster is established: it has grown, or has run for PROBATION_SECONDS.
    The state is the name of an empty file in the data directory, so it survives restarts. No data
    is changed. `rafterd.shard.former_peers` decides which calls are credible. While
    `has_stood_down`, the node must not run.
    """

    def __init__(
        self,
        config: Config,
        directory: DataDirectory,
        now_seconds: Callable[[], float] = time.monotonic,
    ) -> None:
        """Call this before the identity is created, which syncs the file. Raises StorageError."""
        self._node = config.node.id
        self._directory = directory
        self._new = directory.path / NEW_CLUSTER_FILE
        self._stood_down = directory.path / STOOD_DOWN_FILE
        self._now_seconds = now_seconds
        self._end_seconds = now_seconds() + PROBATION_SECONDS
        if config.founds_alone and not os.path.lexists(directory.identity_path):
            try:
                self._new.touch(0o600)
            except OSError as error:
                raise DataDirectoryError(f"cannot write {self._new}: {error}") from error
        self._is_running = os.path.lexists(self._new)
        self.has_stood_down = os.path.lexists(self._stood_down)

    def poll(self, shared: SharedState) -> bool:
        """Return `has_stood_down`. Call it several times a second."""
        if not self._is_running:
            return self.has_stood_down
        is_established = len(shared.nodes) > 1 or self._now_seconds() >= self._end_seconds
        peer = shared.get(0, Counter.FORMER_PEER)
        if not (is_established or peer):
            return False
        self._is_running, self.has_stood_down = False, not is_established
        try:
            if is_established:
                self._new.unlink()
            else:
                logger.error(LogEvent("node stands down", peer=peer))
                self._new.rename(self._stood_down)
            self._directory.files.sync_directory(self._directory.path)
        except OSError as error:
            logger.warning(LogEvent("cannot update file", path=self._new, error=error))
        return self.has_stood_down

    @property
    def advice(self) -> str:
        """Why the node has stood down, and what helps."""
        return (
            f"node {self._node} started empty and bootstrapped a new cluster, but a node of its "
            "former cluster has contacted it. If its disk is only unmounted, mount it.\n"
            f"To rejoin: move {self._directory.path} away, run `rafter-cli node replace "
            f"{self._node}` at another node, and start with --join ADDRESS.\n"
            f"To keep the new cluster instead: delete {self._stood_down}."
        )
