"""Finds imported keys that the target has evicted again.

The keys themselves are looked up: eviction counters are per node, and are lost in a restart.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from rafter_kv.client.client import Client
from rafter_kv.client.connection import RafterError, ServerError
from rafter_kv.data.rdb.file_reader import Entry
from rafter_kv.data.rdb.short_keys import ShortKeys
from rafter_kv.data.rdb.spool import Spool, spooled
from rafter_kv.data.rdb.values import HashData
from rafter_kv.terminal.printing import complain, printable
from rafter_kv.tools.importing.import_commands import BATCH_COMMANDS_MAX, for_key
from rafter_kv.tools.importing.key_copies import TOLERANCE_MS, ask, info_fields

_SETTLE_SECONDS: Final = 1.0
"""Eviction runs ten times a second, after the writes that cause it."""


class KeysMissing(RafterError):
    """Keys that were written are gone."""

    def __init__(self, count: int) -> None:
        super().__init__(
            f"{count:,} keys were evicted or deleted after they were written; raise maxmemory "
            "and try again: keys can take more memory than in the source"
        )


def may_evict(client: Client) -> bool:
    """Return whether a server has an eviction policy. Raises RafterError."""
    try:
        (info,) = ask(client, [b"INFO", b"memory"])
    except ServerError as error:
        if error.code != "NOPERM":
            raise
        complain(f"Warning: evictions are not detected; that needs +info: {printable(str(error))}")
        return False
    return info_fields(info).get(b"maxmemory_policy") != b"noeviction"


def wait_for_eviction() -> None:
    """Give a cluster the time to react to the last writes."""
    time.sleep(_SETTLE_SECONDS)


def absent_keys(client: Client, database: int, keys: list[bytes]) -> list[bytes]:
    """Return the keys that do not exist. Raises RafterError."""
    found = ask(client, [b"SELECT", database], *(for_key(key, [b"EXISTS", key]) for key in keys))
    return [key for key, count in zip(keys, found[1:], strict=True) if not count]


class EvictionCheck:
    """Records the keys of an import, if there is a target that may evict. Raises RafterError."""

    def __init__(self, connect: Callable[[int], Client] | None, spool: Spool) -> None:
        self._connect = None
        self._spool = spool
        self._database = 0
        self._deadlines: dict[bytes, int | None] = {}
        if connect is not None:
            with connect(0) as client:
                self._connect = connect if may_evict(client) else None

    def add(self, entry: Entry | ShortKeys, database: int) -> None:
        """Expect keys to exist until they expire."""
        if self._connect is None:
            return
        if database != self._database or len(self._deadlines) >= BATCH_COMMANDS_MAX:
            self._flush()
            self._database = database
        if isinstance(entry, ShortKeys):
            self._deadlines |= {entry.key_at(at): entry.expires_at(at) for at in range(len(entry))}
            return
        value, deadlines = entry.value, [entry.expires_ms]
        if isinstance(value, HashData) and len(value.deadlines) == len(value.fields):
            deadlines.append(max(value.deadlines.values(), default=None))
        self._deadlines[entry.key] = min(filter(None, deadlines), default=None)

    def verify(self, refused: int) -> None:
        """Raise KeysMissing if more keys are absent than were refused."""
        if self._connect is None:
            return
        self._flush()
        wait_for_eviction()
        missing = -refused
        with self._connect(0) as client:
            for database, deadlines in self._spool:
                absent = absent_keys(client, database, [*deadlines])
                soon_ms = time.time() * 1000 + TOLERANCE_MS
                missing += sum((deadlines[key] or soon_ms) >= soon_ms for key in absent)
        if missing > 0:
            raise KeysMissing(missing)

    def _flush(self) -> None:
        try:
            self._spool.append([self._database, self._deadlines])
        except OSError as error:
            raise RafterError(f"cannot keep the key names in TMPDIR: {error.strerror}") from error
        self._deadlines = {}


@contextmanager
def eviction_check(connect: Callable[[int], Client] | None) -> Iterator[EvictionCheck]:
    """Yield the check of one import. Without `connect` it does nothing."""
    with spooled() as spool:
        yield EvictionCheck(connect, spool)
