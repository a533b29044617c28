"""The connection of a replica to a Redis primary: PSYNC, acknowledgements and reconnection.

A thread writes what arrives to temporary files at once, so that a slow import does not fill the
primary's output buffer.
"""

from __future__ import annotations

import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import closing
from typing import BinaryIO, Final

import hiredis

from rafter_kv.client.connection import (
    BrokenError,
    Connection,
    DeadlineError,
    NotSentError,
    RafterError,
    ServerError,
    Unavailable,
    reason_of,
)
from rafter_kv.resp.request_encoding import pack_command
from rafter_kv.terminal.printing import complain, printable

BACKLOG_BYTES_MAX: Final = 16 << 30
SILENCE_SECONDS: Final = 60.0
"""The default `repl-timeout` of Redis. An idle primary sends PING every ten seconds."""
_TICK_SECONDS: Final = 0.5
_READ_BYTES: Final = 64 << 10
_PASSING_ERRORS: Final = (b"-LOADING", b"-NOMASTERLINK", b"-BUSY", b"-MASTERDOWN")


class History:
    """One full synchronization: an RDB file, and the commands since. Offsets are the primary's."""

    def __init__(self, identity: bytes, offset: int) -> None:
        self.identity = identity
        """The replication ID, which changes when the primary fails over."""
        self.received = self.taken = self.applied = offset
        self.dump: BinaryIO = tempfile.TemporaryFile()  # noqa: SIM115 - see `close`
        self._backlog = tempfile.TemporaryFile()  # noqa: SIM115
        self._read_at = 0
        self._lock = threading.Lock()
        self._parser = hiredis.Reader()

    def close(self) -> None:
        """Remove the files."""
        self.dump.close()
        self._backlog.close()

    def append(self, data: bytes) -> None:
        """Add bytes of the replication stream. Raises RafterError and OSError."""
        with self._lock:
            if self._backlog.seek(0, 2) > BACKLOG_BYTES_MAX:
                raise RafterError("the import does not catch up: the source writes too fast")
            self._backlog.write(data)
            self.received += len(data)

    def next_command(self) -> list[bytes] | None:
        """Return the next command and advance `taken`; None if it has not arrived."""
        while (command := self._parser.gets()) is False:
            with self._lock:
                self._backlog.seek(self._read_at)
                data = self._backlog.read(_READ_BYTES)
                self._read_at += len(data)
                if not data:
                    self._read_at = self._backlog.truncate(0)
                    return None
            self._parser.feed(data)
        self.taken += len(pack_command(command))
        return list(command)


class ReplicaLink:
    """Follows a primary until `close`. `connect` returns an authenticated connection."""

    def __init__(self, connect: Callable[[], Connection]) -> None:
        self.is_up = False
        self._connect = connect
        self._history: History | None = None
        self._failure: Exception | None = None
        self._buffer = b""
        self._acknowledged_seconds = 0.0
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    @property
    def history(self) -> History | None:
        """The newest history with a complete RDB file. Raises the error that ended the link."""
        if self._failure is not None:
            raise self._failure
        return self._history

    def close(self) -> None:
        """Disconnect."""
        self._stopping.set()
        self._thread.join()
        if self._history is not None:
            self._history.close()

    def _run(self) -> None:
        reported = ""
        while not self._stopping.is_set():
            try:
                with closing(self._connect()) as connection:
                    self._buffer = b""
                    history = self._synchronize(connection)
                    self.is_up, reported = True, ""
                    while True:
                        history.append(self._take(connection, _READ_BYTES))
            except (BrokenError, NotSentError, DeadlineError, Unavailable) as error:
                self.is_up = False
                if reported != reason_of(error) and not self._stopping.is_set():
                    reported = reason_of(error)
                    complain(f"no connection to the source ({printable(reported)}); retrying")
                self._stopping.wait(_TICK_SECONDS)
            except Exception as error:  # noqa: BLE001 - raised in the thread that reads `history`
                self._failure = error
                return

    def _synchronize(self, connection: Connection) -> History:
        history, deadline = self._history, time.monotonic() + SILENCE_SECONDS
        # Servers refuse options that they do not know. Valkey picks its RDB format by the version.
        for option in ("capa eof capa psync2", "version 9.0.0"):
            connection.exchange(pack_command(["REPLCONF", *option.split()]), deadline)
        position = (b"?", -1) if history is None else (history.identity, history.received + 1)
        connection.send(pack_command([b"PSYNC", *position]), deadline)
        line = self._line(connection)
        match line.split():
            case [b"+CONTINUE", *identity] if history is not None:
                history.identity = identity[0] if identity else history.identity
                complain("reconnected to the source; no change was missed")
            case [b"+FULLRESYNC", name, offset]:
                history = History(name, int(offset))
                try:
                    self._receive_dump(connection, history.dump)
                except BaseException:
                    history.close()
                    raise
                self._history = history
            case _:
                text = f"the source refuses PSYNC: {line[1:].decode(errors='replace')}"
                raise BrokenError(text) if line.startswith(_PASSING_ERRORS) else ServerError(text)
        return history

    def _receive_dump(self, connection: Connection, file: BinaryIO) -> None:
        head = self._line(connection)
        if head.startswith(b"$EOF:"):  # nothing follows the mark before our acknowledgement
            mark, tail = head[5:], b""
            while tail != mark:
                data = tail + self._take(connection, _READ_BYTES)
                file.write(data[: -len(mark)])
                tail = data[-len(mark) :]
        elif head[1:].isdigit():
            while left := int(head[1:]) - file.tell():
                file.write(self._take(connection, left))
        else:
            raise BrokenError(head.decode(errors="replace"))

    def _line(self, connection: Connection) -> bytes:
        """Return a line. The primary sends empty ones while it makes the file."""
        line = b""
        while not line.endswith(b"\n") and len(line) < _READ_BYTES:
            line = (line + self._take(connection, 1)).lstrip()
        return line.rstrip()

    def _take(self, connection: Connection, size_max: int) -> bytes:
        """Wait for at least one byte, acknowledging the applied offset meanwhile."""
        deadline = time.monotonic() + SILENCE_SECONDS
        while not self._buffer:
            now = time.monotonic()
            if self._stopping.is_set() or now > deadline:
                raise DeadlineError
            if self.is_up and self._history and now - self._acknowledged_seconds >= _TICK_SECONDS:
                self._acknowledged_seconds = now
                connection.send(pack_command(["REPLCONF", "ACK", self._history.applied]), deadline)
            try:
                self._buffer = connection.receive_bytes(now + _TICK_SECONDS)
            except DeadlineError:
                continue
        data, self._buffer = self._buffer[:size_max], self._buffer[size_max:]
        return data
