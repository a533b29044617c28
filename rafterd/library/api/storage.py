"""The data directory of a node that runs within another program."""

from __future__ import annotations

import os
from pathlib import Path
from typing import NamedTuple

from xxhash import xxh3_64_intdigest

from rafter_storage.data_directory import DataDirectory
from rafter_storage.file_system import FileSystem
from rafter_storage.identity import Identity
from rafter_storage.resharding import apply_shard_count
from rafter_storage.segment_manager import SegmentManager
from rafterd.library.placement import shard_of_group
from rafterd.library.settings import HostConfig

_KIND = "rafter library"
"""Of the id of the cluster: a server does not take such a directory for its own, nor its nodes."""


class OpenedStorage(NamedTuple):
    """What a node has on disk: locked, and recovered."""

    directory: DataDirectory
    identity: Identity
    log: SegmentManager

    def close(self) -> None:
        """Close the log, and let another process use the directory."""
        self.log.close()
        self.directory.release()


def open_storage(config: HostConfig, files: FileSystem) -> OpenedStorage:
    """Lock the data directory, make it if need be, and recover the log. Raises StorageError.

    Takes as long as reading the log; may run on another thread than the one that uses the result.
    """
    directory = DataDirectory.acquire(Path(os.path.realpath(config.node.data_dir)), files=files)
    try:
        identity = Identity.load_or_create(
            directory,
            cluster_name=config.cluster.name,
            cluster_id=xxh3_64_intdigest(f"{_KIND}\n{config.cluster.name}".encode()),
            node_id=config.node.id,
            groups=config.cluster.groups,
            replication=config.cluster.replication,
        )
        segment_bytes = config.storage.segment_bytes
        identity = apply_shard_count(
            directory, identity, 1, shard_of=shard_of_group, segment_bytes=segment_bytes
        )
        log = SegmentManager(
            directory.shard_directory(identity.layout, 0),
            segment_bytes=segment_bytes,
            tail_bytes_max=config.storage.tail_bytes_max,
            files=files,
        )
        log.open()
    except BaseException:
        directory.release()
        raise
    return OpenedStorage(directory, identity, log)
