"""An archive belongs to the cluster that wrote its newest files. No other may add to it."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from typing import Final

from rafter_kv.tools.archive.archive_file import ArchiveReader, ChunkHeader, CopyHeader
from rafter_kv.tools.archive.archive_folder import ArchiveFolder, moment_in
from rafter_kv.tools.archive.archive_table import RECOVERED
from rafter_kv.tools.backup.blocks import BackupError

_CHUNKS_TRIED: Final = 4


class ForeignArchive(Exception):
    """The folder is not this cluster's."""

    def __init__(self, reason: str = "it belongs to another cluster") -> None:
        super().__init__(
            f"{reason}. Use another folder or, if this cluster replaces that one, run "
            "`rafter-cli archive --take-over` once"
        )


def check_owner(folder: ArchiveFolder, nodes: Collection[str], last_file: str) -> None:
    """Raise ForeignArchive unless the folder is empty or the cluster's own. Raises OSError.

    `last_file` is the handle of the last file that the cluster let an archiver complete, if any. It
    tells a cluster from its clones, which have the same nodes.
    """
    if not folder.last_ms:
        return
    if is_other_cluster(newest_nodes(folder), nodes):
        raise ForeignArchive
    if last_file == RECOVERED:
        raise ForeignArchive("it belongs to the cluster from which this one was recovered")
    # A copy may be added to a full copy that log chunks already follow.
    newest_ms = folder.newest_copies_ms if ".copy" in last_file else folder.last_ms
    if newest_ms > (moment_in(last_file) or newest_ms):
        raise ForeignArchive("another cluster with the same origin has written to it")


def is_other_cluster(known: Collection[str], nodes: Collection[str]) -> bool:
    """Return whether two lists of node incarnations prove that the clusters differ."""
    return bool(known and nodes) and {*known}.isdisjoint(nodes)


def newest_nodes(folder: ArchiveFolder) -> list[str]:
    """Return the nodes in the newest file that can be read."""
    files = [*folder.chunks.items()][-_CHUNKS_TRIED:]
    files += [(ms, name) for ms, copies in folder.copies.items() for name in copies.values()]
    for _, name in sorted(files, reverse=True):
        with suppress(BackupError), folder.reading(name) as file:
            if name.endswith(".log"):
                return ArchiveReader(file, ChunkHeader).header.nodes
            return ArchiveReader(file, CopyHeader).header.nodes
    return []
