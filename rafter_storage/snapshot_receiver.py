"""Receives a snapshot after its manifest.

1. Write and sync the manifest, then sync the temporary directory and those above it.
2. Write and sync each file.
3. Sync the temporary directory, rename it to the published name, sync the directories above.

So after a crash the temporary directory has the whole manifest, and the next start can continue the
transfer: see `SnapshotReceiver.recover`.
"""

from xxhash import xxh3_64_intdigest

from rafter_core.errors import InvariantError
from rafter_storage.errors import SnapshotRefused
from rafter_storage.file_system import FileSystem
from rafter_storage.snapshot_files import ChunkWriter, write_manifest
from rafter_storage.snapshot_manifest import Manifest, SnapshotFile, manifest_fault
from rafter_storage.snapshot_reader import SnapshotInfo
from rafter_storage.snapshot_writer import SnapshotDraft, SnapshotPaths


class SnapshotReceiver(SnapshotDraft):
    """Writes the snapshot that another node sends. One thread at a time.

    Each chunk is checked before it is written, so the published snapshot has exactly the bytes of
    the sender. Chunks come in order: files as in the manifest, chunks by number. After a broken
    connection, continue with `next_chunk`. With `is_kept` a part of this snapshot is on disk from
    before a restart: call `recover` first.
    """

    def __init__(
        self,
        files: FileSystem,
        paths: SnapshotPaths,
        manifest: Manifest,
        *,
        is_kept: bool = False,
    ) -> None:
        fault = manifest_fault(manifest)
        if fault is not None:
            raise SnapshotRefused(f"cannot receive a snapshot, its manifest is not valid: {fault}")
        super().__init__(files, paths, manifest)
        self._file_number = 0
        self._is_made = is_kept
        self._is_recovering = is_kept

    @property
    def next_chunk(self) -> tuple[str, int] | None:
        """The next chunk to write, as (file name, number); None when all chunks are written."""
        number = self._chunks_in_current()
        for file in self._manifest.files[self._file_number :]:
            if number < file.chunk_count:
                return file.name, number
            number = 0
        return None

    @property
    def received(self) -> dict[str, int]:
        """The number of chunks that were written of each file."""
        counts = {}
        for number, file in enumerate(self._manifest.files):
            if number < self._file_number:
                counts[file.name] = file.chunk_count
            else:
                counts[file.name] = self._chunks_in_current() if number == self._file_number else 0
        return counts

    def recover(self, bytes_max: int) -> bool:
        """Verify and keep the chunks from before a restart, about `bytes_max` in each call.

        Call this before anything else, until it returns False. A chunk is kept if it and all chunks
        before it match their checksums. Kept chunks are written once more, so that `finish` can
        make them durable; all other files are removed. Raises `SnapshotFailed`: then the part on
        disk was removed.
        """
        with self._guarded("recover"):
            if self._is_recovering and not self._keep_chunks(bytes_max):
                self._remove_behind()
                write_manifest(self._files, self.paths.temporary, self._manifest, is_existing=True)
                self._is_recovering = False
            return self._is_recovering

    def write_chunk(self, name: str, number: int, data: bytes | memoryview) -> None:
        """Write the chunk that `next_chunk` names. Durable after `finish`.

        Raises `SnapshotRefused` for another chunk, and for bytes that do not match the manifest:
        then nothing has changed, and the right chunk may follow. Raises `SnapshotFailed`: then the
        part on disk was removed.
        """
        with self._guarded("write"):
            self._check_recovered()
            if self.next_chunk != (name, number):
                raise SnapshotRefused(
                    f"received chunk {number} of {name[:300]!r}, expected {self.next_chunk}"
                )
            self._end_whole_files()
            file = self._manifest.files[self._file_number]
            if len(data) != file.chunk_length(number):
                raise SnapshotRefused(
                    f"chunk {number} of {name} has {len(data)} bytes, "
                    f"expected {file.chunk_length(number)}"
                )
            if xxh3_64_intdigest(data) != file.chunk_checksum(number):
                raise SnapshotRefused(f"chunk {number} of {name} does not match its checksum")
            current = self._current or self._open(file.name, file.chunk_bytes)
            current.write(data)

    def finish(self) -> SnapshotInfo:
        """Publish the snapshot when all chunks are written; as `SnapshotWriter.finish`.

        Raises `SnapshotRefused`, and changes nothing, if a chunk is missing.
        """
        with self._guarded("finish"):
            self._check_recovered()
            if self.next_chunk is not None:
                raise SnapshotRefused(f"the snapshot is incomplete, expected {self.next_chunk}")
            self._end_whole_files()
            self._make()
            return self._publish(self._manifest)

    def leave(self) -> None:
        """Stop, and leave the received part on disk for the next start. May be called again.

        After `finish` this does nothing. Raises `OSError`.
        """
        if not self.is_over:
            self._is_aborted = True
            self._close_current()

    def _make(self) -> None:
        if self._is_made:
            return
        super()._make()
        write_manifest(self._files, self.paths.temporary, self._manifest)
        for directory in (self.paths.temporary, *self.paths.parents):
            self._files.sync_directory(directory)

    def _check_recovered(self) -> None:
        if self._is_recovering:
            raise SnapshotRefused(f"the contents of {self.paths.temporary} have not been checked")

    def _chunks_in_current(self) -> int:
        if self._current is None:
            return 0
        return self._current.chunks_begun

    def _end_whole_files(self) -> None:
        """Finish each file in turn that has all its chunks, also empty files."""
        while self._file_number < len(self._manifest.files):
            file = self._manifest.files[self._file_number]
            if self._chunks_in_current() < file.chunk_count:
                return
            self._end(file, self._current or self._open(file.name, file.chunk_bytes))

    def _end(self, file: SnapshotFile, current: ChunkWriter) -> None:
        if current.finish() != file:
            raise InvariantError(
                f"{file.name} does not match the manifest, though each of its chunks does"
            )
        self._current = None
        self._file_number += 1

    def _keep_chunks(self, bytes_left: int) -> bool:
        """Keep the next chunks, up to `bytes_left`; return False if there are no more to keep."""
        while bytes_left > 0 and self._file_number < len(self._manifest.files):
            file = self._manifest.files[self._file_number]
            if self._current is None:
                path = self.paths.temporary / file.name
                if self._files.status(path) is None:
                    return False
                self._current = ChunkWriter(self._files, path, file.chunk_bytes, is_existing=True)
            number = self._current.chunks_begun
            if number == file.chunk_count:
                self._end(file, self._current)
                continue
            length = file.chunk_length(number)
            if not self._current.adopt_chunk(length, file.chunk_checksum(number)):
                return False
            bytes_left -= length
        return bytes_left <= 0

    def _remove_behind(self) -> None:
        """Remove all files after the current one. They are written again."""
        first = self._file_number + (self._current is not None)
        for file in self._manifest.files[first:]:
            path = self.paths.temporary / file.name
            if self._files.status(path) is not None:
                self._files.unlink(path)
