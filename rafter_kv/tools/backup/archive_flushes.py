"""Finds FLUSHALL and FLUSHDB in archived logs, to help choose a restore point."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress

from rafter_core.sessions.batch import (
    BatchError,
    PayloadError,
    gather_chunks,
    unpack_payload,
    unpacking_commands,
)
from rafter_kv.data.machine.effects import EFFECTS
from rafter_kv.data.state.databases import split_database
from rafter_kv.results import finish


def find_flushes(payloads: Iterable[bytes]) -> dict[str, int]:
    """Return a description of each kind of flush in a log, with the group time of the first."""
    found: dict[str, int] = {}
    chunks: list[bytes] = []
    for payload in filter(None, payloads):
        # A log may begin within a large batch, or be that of a later version.
        with suppress(BatchError, PayloadError):
            timestamp_ms, items = unpack_payload(payload)[:2]
            for blob in gather_chunks(chunks, items)[3::4]:
                for flush in _flushes_in(blob):
                    found.setdefault(flush, timestamp_ms)
    return found


def _flushes_in(blob: object) -> Iterator[str]:
    if isinstance(blob, bytes) and b"FLUSH" not in blob:
        return
    for marked in finish(unpacking_commands(blob)):
        database, command = split_database(marked)
        if command[0] == b"FLUSHALL":
            yield "FLUSHALL"
        elif command[0] == b"FLUSHDB":
            yield f"FLUSHDB of database {database}"
        elif command[0] == EFFECTS:
            _name, _time, _keys, _reply, *writes = command
            for chunk in writes:
                yield from _flushes_in(chunk)
