"""Keeps an empty node from bootstrapping a cluster other than the one that it belongs to.

If the configuration omits the number of groups, a new cluster has one. Earlier versions had eight,
and the number is a part of the cluster id. A node with data reads it from its identity. An empty
node asks its peers; if none answers it starts with one group, and keeps asking until the system
group holds an election. A sole initial member has no peers to ask: see `Probation`.
"""

from __future__ import annotations

import gc
import logging
import os
import signal
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from rafter_core.log_event import LogEvent
from rafter_storage.data_directory import DataDirectory, shard_directory
from rafter_storage.errors import DataDirectoryError, StorageError
from rafter_storage.file_system import REAL_FILE_SYSTEM
from rafter_storage.identity import Identity, OtherIdentityError, check_identity
from rafter_storage.segment_manager import SegmentManager
from rafterd.config.joining import NEW_CLUSTER_FILE
from rafterd.config.schema import Config
from rafterd.config.tls import NodeTls
from rafterd.counters import Counter
from rafterd.multiraft.counters import GroupCounter, GroupState
from rafterd.multiraft.placement import SYSTEM_GROUP
from rafterd.multiraft.settings import EARLIER_GROUPS
from rafterd.multiraft.shared import SharedState
from rafterd.supervisor.node_identity import identity_from_config

logger = logging.getLogger(f"rafter.{__name__}")

PROBE_SECONDS: Final = 2
"""How long a probe waits for a peer whose address is known, and the pause between two probes."""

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


def with_initial_groups(config: Config, directory: DataDirectory) -> Config:
    """Like `with_stored_groups`, but ask the peers if there is no data. Raises TlsError."""
    if os.path.lexists(directory.identity_path) or not _may_have_earlier_peers(config):
        return with_stored_groups(config)
    _, status = os.waitpid(_fork_probe(config, NodeTls(config)), 0)
    return config if status else config.with_earlier_groups()


class BootstrapWatch:
    """Notices that a node which started with one group belongs to a cluster with eight.

    `is_mistaken` then becomes True: stop the shards, and call `correct_identity`.
    """

    def __init__(self, config: Config, shared: SharedState, tls: NodeTls) -> None:
        self._config = config
        self._shared = shared
        self._tls = tls
        self._is_in_doubt = _may_have_earlier_peers(config)
        self._probe = 0
        self._next_seconds = time.monotonic() + PROBE_SECONDS
        self.is_mistaken = False

    def poll(self) -> bool:
        """Return `is_mistaken`. Never blocks; call it several times a second."""
        shared = self._shared
        if shared.get_group(SYSTEM_GROUP, GroupCounter.TERM):
            self._is_in_doubt = False
        if self._probe:
            pid, status = os.waitpid(self._probe, os.WNOHANG)
            if pid:
                self._probe, self._next_seconds = 0, time.monotonic() + PROBE_SECONDS
                self.is_mistaken = self._is_in_doubt and not status
        elif (
            self._is_in_doubt
            and time.monotonic() >= self._next_seconds
            and shared.get_group(SYSTEM_GROUP, GroupCounter.STATE) == GroupState.SERVING
        ):
            self._probe = _fork_probe(self._config, self._tls)
        return self.is_mistaken

    def close(self) -> None:
        """End a probe that still runs."""
        if self._probe:
            os.kill(self._probe, signal.SIGKILL)
            os.waitpid(self._probe, 0)
            self._probe = 0


def correct_identity(config: Config, directory: DataDirectory, identity: Identity) -> None:
    """Assign an unused data directory to the cluster with eight groups; durable on return.

    Raises StorageError, also if its logs hold any entry or vote.
    """
    for shard in range(identity.shards):
        path = shard_directory(directory.path, identity.layout, shard)
        store = SegmentManager(path, segment_bytes=config.storage.segment_bytes)
        store.open()
        is_used = bool(store.groups())
        store.close()
        if is_used:
            raise DataDirectoryError(
                f"{directory.path} holds a new cluster with one group, but a peer belongs to one "
                f"with {EARLIER_GROUPS}: to join that, move the directory away and start again"
            )
    cluster_id = config.with_earlier_groups().cluster_id
    try:
        identity._replace(groups=EARLIER_GROUPS, cluster_id=cluster_id).store(directory)
    except OSError as error:
        raise DataDirectoryError(f"cannot write {directory.identity_path}: {error}") from error
    logger.info(LogEvent("groups learned from peers", groups=EARLIER_GROUPS))


def _may_have_earlier_peers(config: Config) -> bool:
    return config.cluster.is_automatic and len(config.nodes) > 1


def _fork_probe(config: Config, tls: NodeTls) -> int:
    """Start a process that exits with 0 if a peer has eight groups; return its pid.

    The supervisor itself loads no event loop, and starts no thread to resolve names.
    """
    pid = os.fork()
    if pid:
        return pid
    try:
        signal.set_wakeup_fd(-1)
        gc.disable()  # no object may close its descriptor, whose number is used again
        os.closerange(3, max(map(int, os.listdir("/proc/self/fd"))) + 1)
        import asyncio

        from rafter_transport.names import LOOK_UP_SECONDS
        from rafter_transport.probe import is_in_cluster

        async def ask() -> None:
            cluster_id, own = config.with_earlier_groups().cluster_id, config.node.id
            probes = [
                is_in_cluster(cluster_id, own, node, address, tls.peer, PROBE_SECONDS)
                for node, address in config.nodes.items()
                if node != own
            ]
            for probe in asyncio.as_completed(probes):
                if await probe:
                    os._exit(0)

        signal.signal(signal.SIGALRM, signal.SIG_DFL)
        signal.alarm(LOOK_UP_SECONDS + 2 * PROBE_SECONDS)
        asyncio.run(ask())
    except Exception:
        logger.exception(LogEvent("peers not asked"))
    finally:
        os._exit(1)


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
