"""Finding lost segments by the file names in a log's directory.

A log has at least one segment from the moment when it is made. Segments leave a log oldest first,
and the index of a segment is dumped only when the next segment exists durably. No crash breaks
these rules. So segments were lost if there is none, or if the last segment, or a later one, has a
dumped index.

The loss of the last segment cannot be noticed while the segment before it has no dumped index.
"""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

from rafter_storage.errors import Damage
from rafter_storage.file_system import FileSystem
from rafter_storage.index_dump import dumped_sequence_of
from rafter_storage.segment import segment_path, sequence_of


def find_loss(files: FileSystem, directory: Path) -> Damage | None:
    """Describe the missing log files in `directory`; None if their names show no loss.

    A segment that is missing before others, or between them, is found by recovery, which reads the
    segments. Raises `OSError`.
    """
    try:
        names = files.names(directory)
    except FileNotFoundError:
        return Damage(directory, 0, "the log directory is missing")
    sequences = [number for name in names if (number := sequence_of(name)) is not None]
    dumps = [number for name in names if (number := dumped_sequence_of(name)) is not None]
    return loss_among(directory, sequences, dumps)


def loss_among(
    directory: Path, sequences: Collection[int], dumps: Collection[int]
) -> Damage | None:
    """Return what is missing, given the sequences of the segments and of the dumped indexes."""
    if not sequences:
        reason = "the log has no segment left; a valid log has at least one"
        return Damage(directory, 0, reason)
    dumped = max(dumps, default=0)
    if dumped < max(sequences):
        return None
    reason = (
        f"the segment is missing, though segment {dumped} has an index, which implies a later "
        "segment"
    )
    return Damage(segment_path(directory, dumped + 1), 0, reason)
