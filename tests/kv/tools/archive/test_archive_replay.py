"""Files that do not belong together are refused, and never applied."""

from __future__ import annotations

from pathlib import Path

import pytest

from rafter_kv.tools.archive.archive_check import open_restore_point
from rafter_kv.tools.archive.archive_file import ArchiveReader, ArchiveWriter, ChunkHeader
from rafter_kv.tools.archive.archive_folder import copy_name
from rafter_kv.tools.backup.blocks import BackupError, unpacked
from tests.kv.tools.archive.archives import archiving, restored
from tests.kv.tools.cli.logged_cluster import LoggedCluster, opened


@pytest.fixture
def directory(cluster: LoggedCluster, tmp_path: Path) -> Path:
    with archiving(cluster, tmp_path) as archiver:
        for number in range(2):
            cluster.write(1, b"SET a %d" % number)
            archiver.step()
    return tmp_path


def rewrite(path: Path, **changes: object) -> None:
    """Write a piece again with another header."""
    with path.open("rb") as file:
        reader = ArchiveReader(file, ChunkHeader)
        sections = [
            (section.group, section.since, [*unpacked(section.parts)])
            for section in reader.sections()
        ]
    fields = {name: getattr(reader.header, name) for name in reader.header.__struct_fields__}
    with path.open("wb") as file:
        writer = ArchiveWriter(file, ChunkHeader(**{**fields, **changes}))
        for group, since, chunks in sections:
            writer.begin(group, since)
            for chunk in chunks:
                writer.add(chunk)
        writer.finish(reader.ends)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"history": "other"}, "it belongs to a different cluster"),
        ({"groups": 3}, "there are 2 of 3 copies"),
        ({"mark": b"other"}, "the log of group 1 lacks the barrier of the restore point"),
    ],
)
def test_a_foreign_chunk_is_refused(
    directory: Path, changes: dict[str, object], reason: str
) -> None:
    rewrite(directory / [*opened(directory).chunks.values()][-1], **changes)
    with pytest.raises(BackupError, match=reason):
        restored(directory)


def test_a_copy_with_the_name_of_another_group_is_refused(directory: Path) -> None:
    folder = opened(directory)
    moment_ms = folder.newest_copies_ms
    (directory / copy_name(moment_ms, 1)).rename(directory / copy_name(moment_ms, 2))
    with pytest.raises(BackupError, match="it is the copy of group 1"):
        open_restore_point(opened(directory), None)


def test_a_missing_chunk_is_reported_with_its_gap(directory: Path) -> None:
    (directory / next(iter(opened(directory).chunks.values()))).unlink()
    with pytest.raises(BackupError, match=r"the log of group 1 is missing from entry \d+ to \d+"):
        restored(directory)
