"""The last segment of a log: opened for appending, and marked when all of it is synced."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

from rafter_storage.buffer import FragmentedBuffer, FragmentPool
from rafter_storage.file_system import FileSystem
from rafter_storage.portable import O_DIRECT
from rafter_storage.record import PREFIX_BYTES
from rafter_storage.recovery import Tail
from rafter_storage.segment import segment_path
from rafter_storage.write_job import AppendPosition, WriteJob
from rafter_storage.writer import DIRECT_BLOCK_BYTES, DIRECT_FLAGS, SegmentWriter


def open_tail(files: FileSystem, directory: Path, tail: Tail, first_sequence: int) -> SegmentWriter:
    """Open the last segment for appending. On return all of the log is durable and marked.

    The last records of a killed process may be in the page cache alone, and after a failed sync the
    kernel may take them for clean. So they are written once more, and synced, before anything
    relies on them. `tail.position` moves past the mark.
    """
    path = segment_path(directory, tail.position.header.sequence)
    descriptor = files.open(path, os.O_RDWR)
    writer = SegmentWriter(files, directory, tail.position.header, descriptor, is_direct=False)
    with _closed_on_error(writer):
        rewritten = FragmentedBuffer()
        rewritten.append(tail.maybe_unsynced)
        writer.write(rewritten, tail.position.offset - len(tail.maybe_unsynced))
        writer.sync()
        write_mark(writer, tail.position, first_sequence)
    return writer


def reopen_direct(
    files: FileSystem, directory: Path, position: AppendPosition, writer: SegmentWriter
) -> tuple[SegmentWriter, AppendPosition]:
    """Switch to direct I/O: return a new writer, and the position of the next block.

    The given writer is closed. On a system without direct I/O, nothing changes.
    """
    if not O_DIRECT:
        return writer, position
    with _closed_on_error(writer):
        missing = -position.offset % DIRECT_BLOCK_BYTES
        # Without space for the padding, the next job goes to another segment anyway.
        if missing and position.offset + missing + PREFIX_BYTES <= position.header.segment_bytes:
            job = WriteJob.outside_of_order(writer, position)
            job.must_sync = True
            position.place_padding(job)
            job.run()
            position.synced_offset = position.offset
    writer.close()
    path = segment_path(directory, position.header.sequence)
    descriptor = files.open(path, os.O_RDWR | DIRECT_FLAGS)
    writer = SegmentWriter(files, directory, position.header, descriptor, is_direct=True)
    pool = FragmentPool()
    return writer, AppendPosition(
        position.header, position.offset, position.chain, is_marked=position.is_marked, pool=pool
    )


def write_mark(writer: SegmentWriter, position: AppendPosition, first_sequence: int) -> None:
    """Sync, then write a MARK, which says that everything before it is synced, and sync again.

    After that, damage to an earlier record cannot be taken for a torn tail. Nothing is written if
    the last record is a MARK, or if there is no space for one.
    """
    needed_bytes = PREFIX_BYTES + position.padding_bytes_max
    if position.is_marked or position.offset + needed_bytes > position.header.segment_bytes:
        return
    writer.sync()
    position.synced_offset = position.offset
    job = WriteJob.outside_of_order(writer, position)
    position.place_mark(job, first_sequence)
    position.finish(job)
    job.run()
    position.synced_offset = position.offset
    position.is_marked = True


@contextlib.contextmanager
def _closed_on_error(writer: SegmentWriter) -> Iterator[None]:
    try:
        yield
    except BaseException:
        writer.close()
        raise
