"""The chunks of a snapshot, on their way from the application's machine to the file."""

from collections.abc import Callable, Generator, Iterable, Sized
from typing import Final, TypeAlias

from rafterd.library.api.machine import Capture, is_capture

BUFFER_BYTES_MAX = 32 << 20
"""A smaller state is copied, so that commands need not wait for the disk."""
_CHUNK_OVERHEAD_BYTES: Final = 48

Write: TypeAlias = Callable[[bytes], None]


class MachineImage:
    """One state behind a header. `take` it between two entries, and read `rest` on any thread."""

    def __init__(self, header: bytes) -> None:
        self.error: Exception | None = None
        """What the machine has raised."""
        self.write_error: Exception | None = None
        self._chunks = [header]
        self._capture: Capture | None = None

    def take(self, state: Iterable[bytes] | Capture, write: Write | None) -> None:
        """Keep a capture, or read an iterable to its end. What exceeds the buffer is written."""
        if is_capture(state):
            self._capture = state
        elif write is None or isinstance(state, Sized):
            self._chunks += map(_copied, state)
        else:
            try:
                self._stream(state, write)
            finally:
                if isinstance(state, Generator):
                    state.close()  # on the machine's thread, and before its next command

    def rest(self) -> Generator[bytes, None, None]:
        """Yield what has not been written, and close the capture. Raises `error`."""
        try:
            if self.error is not None:
                raise self.error
            yield from self._chunks
            if self._capture is not None:
                yield from map(_copied, self._capture.chunks())
        finally:
            self._chunks, self.error = [], None
            if self._capture is not None:
                self._capture.close()

    def _stream(self, state: Iterable[bytes], write: Write) -> None:
        size_bytes = 0
        for chunk in map(_copied, state):
            if size_bytes > BUFFER_BYTES_MAX:
                try:
                    for each in self._chunks:
                        write(each)
                except Exception as error:  # noqa: BLE001 - the writer's thread raises it
                    self.write_error = error
                    return
                finally:
                    self._chunks.clear()
            self._chunks.append(chunk)
            size_bytes += len(chunk) + _CHUNK_OVERHEAD_BYTES


def _copied(chunk: object) -> bytes:
    """Return a chunk of a snapshot as bytes, which the machine cannot change any more."""
    if not isinstance(chunk, bytes | bytearray | memoryview):
        raise TypeError(f"a chunk of a snapshot is bytes, not {type(chunk).__name__}")
    return bytes(chunk)
