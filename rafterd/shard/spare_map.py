"""A copy of the cluster's map outside the log, for a node whose system group is damaged.

Without it the node would refuse the peers that its configuration does not name, and could not be
repaired. Nor could it serve clients, whose users are in the map. The copy is in the directory of
shard 0, so `rafterd recover` takes its users and discards it with the old logs.
"""

from __future__ import annotations

import asyncio
import logging
import os
from pathlib import Path

import msgspec
from xxhash import xxh3_64_digest

from rafter_core.features import FEATURE_LEVEL_MIN
from rafter_core.log_event import LogEvent
from rafter_storage.file_system import FileSystem, read_exactly, replace_file
from rafterd.cluster_map.messages import Publication
from rafterd.cluster_map.records import refuse_higher_level

logger = logging.getLogger(f"rafter.{__name__}")

_CHECKSUM_BYTES = 8


def load_spare(directory: Path, files: FileSystem) -> Publication | None:
    """Return the map stored in the directory of shard 0, None if it is missing or damaged.

    Raises DecodeError if it has an unknown feature level.
    """
    try:
        descriptor = files.open(directory / "map", os.O_RDONLY)
        try:
            data = read_exactly(files, descriptor, files.size(descriptor), 0)
        finally:
            files.close(descriptor)
        body = data[_CHECKSUM_BYTES:]
        if data.startswith(xxh3_64_digest(body)):
            refuse_higher_level(body, f"{directory / 'map'} cannot be read")
            return msgspec.msgpack.decode(body, type=Publication)
    except FileNotFoundError:
        return None
    except (OSError, msgspec.MsgspecError, UnicodeError) as error:
        logger.warning(LogEvent("spare map not read", error=error))
    return None


class SpareMap:
    """The file `map` in `directory`. Call it on the event loop of shard 0."""

    def __init__(self, directory: Path, files: FileSystem, loop: asyncio.AbstractEventLoop) -> None:
        self._path = directory / "map"
        self._files = files
        self._loop = loop
        self._stored: object = None
        self._writing: asyncio.Future[None] | None = None
        self._has_warned = False

    def load(self) -> Publication | None:
        """Return the stored map, None if it is missing or damaged."""
        return load_spare(self._path.parent, self._files)

    def follow(self, publication: Publication) -> None:
        """Store the map on another thread, if its nodes, users or level have changed."""
        is_idle = self._writing is None or self._writing.done()
        is_new = self._stored != _essentials(publication)
        if is_idle and is_new and publication.feature_level >= FEATURE_LEVEL_MIN:
            self._writing = self._loop.run_in_executor(None, self._store, publication)

    def _store(self, publication: Publication) -> None:
        body, path = msgspec.msgpack.encode(publication), self._path
        try:
            replace_file(self._files, path, path.with_suffix(".tmp"), xxh3_64_digest(body) + body)
        except OSError as error:
            if not self._has_warned:
                logger.warning(LogEvent("spare map not stored", error=error))
            self._has_warned = True
        else:
            self._stored, self._has_warned = _essentials(publication), False


def _essentials(publication: Publication) -> object:
    return publication.nodes, publication.settings, publication.feature_level
