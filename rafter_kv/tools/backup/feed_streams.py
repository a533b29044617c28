"""Restores the streams of change feeds after all other keys, in the memory that these leave."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass, replace
from itertools import chain
from typing import Final, NamedTuple, Self

from rafter_kv.client.client import Client
from rafter_kv.client.connection import RafterError, ServerError
from rafter_kv.data.rdb.file_reader import Entry
from rafter_kv.data.rdb.spool import Spool, spooled
from rafter_kv.data.rdb.values import StreamData, StreamEntry
from rafter_kv.data.values.stream import ENTRY_BYTES
from rafter_kv.tools.importing.eviction_check import wait_for_eviction
from rafter_kv.tools.importing.importer import ImportCounts, Importer
from rafter_kv.tools.importing.key_copies import ask, info_fields

_USABLE_SHARE: Final = 0.85
"""Of `maxmemory`. A running feed is trimmed at 90%."""
_RESERVED_SHARE: Final = 1 / 16
"""What running feeds keep in a cluster that is fuller than that."""
_FIELD_BYTES: Final = 5


class Trimmed(NamedTuple):
    """A stream of which only the newest entries were restored."""

    database: int
    key: bytes
    kept: int
    entries: int


@dataclass
class _Stream:
    entry: Entry
    """Without a value."""
    spool: Spool
    last: StreamData
    """The metadata, without entries."""
    entries: int = 0
    size_bytes: int = 0

    def newest(self, bytes_max: int) -> tuple[Entry, list[int]]:
        """Return the stream within a size, and the counts of entries in the parts read so far.

        The newest entry always stays.
        """
        counts: list[int] = []

        def parts() -> Iterator[StreamData]:
            excess, left = self.size_bytes - bytes_max, self.entries
            for part in self.spool:
                kept = []
                for (ms, sequence), fields in part:
                    if excess <= 0 or left == 1:
                        kept.append(StreamEntry((ms, sequence), fields))
                    excess, left = excess - _size_of(fields), left - 1
                counts.append(len(kept))
                yield StreamData(kept)
            yield self.last

        more = parts()
        return replace(self.entry, value=next(more), more=more), counts


class FeedStreams:
    """A context manager that keeps streams in TMPDIR until `restore`. Raises RafterError."""

    def __init__(self, connect: Callable[[int], Client], *, replace: bool) -> None:
        self.outcome = ImportCounts()
        self.trimmed: list[Trimmed] = []
        self._connect = connect
        self._replace = replace
        self._streams: list[_Stream] = []
        self._spools = ExitStack()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._spools.close()

    def add(self, entry: Entry) -> None:
        """Keep a stream, consuming all its chunks."""
        empty = replace(entry, value=b"", more=iter(()))
        stream = _Stream(empty, self._spools.enter_context(spooled()), StreamData([]))
        for part in chain([entry.value], entry.more):
            assert isinstance(part, StreamData)
            try:
                stream.spool.append(part.entries)
            except OSError as error:
                raise RafterError(f"cannot keep a stream in TMPDIR: {error.strerror}") from error
            stream.last = replace(part, entries=[])
            stream.entries += len(part.entries)
            stream.size_bytes += sum(_size_of(each.fields) for each in part.entries)
        self._streams.append(stream)

    def restore(self) -> None:
        """Send the streams. They share the free memory equally, unless some need less."""
        streams = sorted(self._streams, key=lambda each: each.size_bytes)
        free_bytes = self._free_bytes() if streams else None
        if free_bytes is None:
            free_bytes = sum(each.size_bytes for each in streams)
        for number, stream in enumerate(streams):
            share = free_bytes // (len(streams) - number)
            free_bytes -= self._send(stream, min(share, stream.size_bytes))

    def _send(self, stream: _Stream, bytes_max: int) -> int:
        """Send a stream, and return the size that fitted. Another node may have less memory."""
        while True:
            entry, counts = stream.newest(bytes_max)
            try:
                with Importer(self._connect, replace=self._replace) as importer:
                    importer.add(entry, entry.database)
                    importer.finish()
            except ServerError as error:
                if error.code != "OOM" or not bytes_max:
                    raise
                bytes_max //= 2
                continue
            self.outcome.add(importer.outcome)
            if importer.outcome.imported and sum(counts) < stream.entries:
                self.trimmed.append(Trimmed(entry.database, entry.key, sum(counts), stream.entries))
            return bytes_max

    def _free_bytes(self) -> int | None:
        """Return the memory for all streams; None without `maxmemory`, or the right to ask."""
        try:
            with self._connect(0) as client:
                fields = info_fields(*ask(client, [b"INFO", b"memory"]))
                if int(fields.get(b"maxmemory", 0)):
                    wait_for_eviction()  # the last keys are not counted yet
                    fields = info_fields(*ask(client, [b"INFO", b"memory"]))
        except ServerError:
            return None
        limit, used = (int(fields.get(name, 0)) for name in (b"maxmemory", b"used_memory"))
        reserved = min(limit * _RESERVED_SHARE, (limit - used) / 2)
        return int(max(limit * _USABLE_SHARE - used, reserved, 0)) if limit else None


def _size_of(fields: list[bytes]) -> int:
    return ENTRY_BYTES + sum(map(len, fields)) + _FIELD_BYTES * len(fields)
