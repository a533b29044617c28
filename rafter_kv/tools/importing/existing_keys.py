"""Compares the keys of a file with those of the same names that the target already has."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from itertools import chain

from rafter_kv.client.client import Client
from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.rdb.file_reader import Entry
from rafter_kv.data.rdb.values import BloomData
from rafter_kv.tools.importing.key_copies import (
    TOLERANCE_MS,
    content_of,
    copy_content,
    have_same_deadline,
    read_copies,
)


def find_differing(client: Client, database: int, entries: Sequence[Entry]) -> Iterator[bool]:
    """Yield for each entry whether the target's key has another content or expiration time.

    Encodings, and the order of unordered members, do not count. It consumes the parts of the
    entries, and holds the target's values in memory. Raises RafterError, and RdbError for the file.
    """
    filters = [entry.key for entry in entries if isinstance(entry.value, BloomData)]
    copies = read_copies(client, database, [entry.key for entry in entries], filters)
    at_ms = int(time.time() * 1000) + TOLERANCE_MS
    for entry in entries:
        copy = copies[entry.key]
        expected = content_of(chain([entry.value], entry.more), entry.expires_ms, at_ms)
        try:
            found = copy_content(copy, at_ms)
        except RdbError:  # it has a type that no file gives
            yield True
        else:
            is_timely = expected is None or have_same_deadline(entry.expires_ms, copy.expires_ms)
            yield found != expected or not is_timely
