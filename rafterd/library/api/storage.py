"""The data directory of a node that runs within another program."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path
from typing import NamedTuple

from xxhash import xxh3_64_intdigest

from rafter_storage.data_directory import DataDirectory
from rafter_storage.file_system import FileSystem
from rafter_storage.identity import Identity
from rafter_storage.runs import begin_run
from rafter_storage.segment_manager import SegmentManager
from rafter_storage.shard_count import apply_shard_count
from rafterd.library.catalog.records import Catalog, GroupIdentity, GroupRecord
from rafterd.multiraft.placement import shard_of_group
from rafterd.multiraft.settings import HostConfig

_KIND = "rafter library"
"""Part of the cluster ID, so that a server rejects library directories and library nodes."""


class OpenedStorage(NamedTuple):
    """A node's locked and recovered storage."""

    directory: DataDirectory
    identity: Identity
    log: SegmentManager
    catalog: Catalog

    def close(self) -> None:
        """Close the log, and let another process use the directory."""
        try:
            self.log.close()
        finally:
            self.directory.release()


def library_cluster_id(name: str) -> int:
    """Return the ID of the cluster of library nodes with this name."""
    return xxh3_64_intdigest(f"{_KIND}\n{name}".encode())


def load_catalog(directory: DataDirectory, node: int, log: SegmentManager) -> Catalog:
    """Return the catalog, with a record for each group that only the log knows."""
    catalog = Catalog.load(directory)
    for group in log.groups():
        catalog.groups.setdefault(group, GroupRecord(GroupIdentity(), node))
    return catalog


def open_storage(config: HostConfig, files: FileSystem) -> OpenedStorage:
    """Create and lock the data directory, and recover the log. Raises StorageError.

    Reads the whole log. It may run on a different thread from the one that uses the result.
    """
    directory = DataDirectory.acquire(Path(os.path.realpath(config.node.data_dir)), files=files)
    with contextlib.ExitStack() as on_error:
        on_error.callback(directory.release)
        identity = Identity.load_or_create(
            directory,
            cluster_name=config.cluster.name,
            cluster_id=library_cluster_id(config.cluster.name),
            node_id=config.node.id,
            groups=config.cluster.groups,
            replication=config.cluster.replication,
        )
        segment_bytes = config.storage.segment_bytes
        identity = apply_shard_count(
            directory, identity, 1, shard_of=shard_of_group, segment_bytes=segment_bytes
        )
        begin_run(files, directory.path)
        log = SegmentManager(
            directory.shard_directory(identity.layout, 0),
            segment_bytes=segment_bytes,
            tail_bytes_max=config.storage.tail_bytes_max,
            files=files,
        )
        log.open()
        on_error.callback(log.close)
        catalog = load_catalog(directory, identity.node_id, log)
        on_error.pop_all()
    return OpenedStorage(directory, identity, log, catalog)
