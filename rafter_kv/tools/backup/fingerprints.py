"""Checksums of the content of snapshots, which do not depend on groups or encodings."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from itertools import chain
from typing import Final

import msgspec
from xxhash import xxh3_64_intdigest

from rafter_kv.data.rdb.file_reader import Entry
from rafter_kv.data.types.registry import BY_CLASS
from rafter_kv.tools.backup.backup_entries import snapshot_content
from rafter_kv.tools.backup.backup_file import GroupSnapshot

_pack: Final = msgspec.msgpack.Encoder().encode


class Fingerprint:
    """The number of keys and a checksum for each database and type. Raises BackupError."""

    def __init__(
        self, images: Iterable[GroupSnapshot], at_ms: int, skipped: Collection[tuple[int, bytes]]
    ) -> None:
        """Read snapshots, without what expires until `at_ms` and the keys that are `skipped`."""
        self.keys_read = 0
        self._at_ms = at_ms
        self._keys = Counter[tuple[int, str]]()
        self._sums = Counter[tuple[int, str]]()
        self._programs: set[tuple[bytes, ...]] = set()
        for image in images:
            for found in snapshot_content(image.chunks, image.ahead_ms):
                if isinstance(found, list):
                    self._programs.update(found)
                    continue
                self.keys_read += 1
                lasts = found.expires_ms is None or found.expires_ms > at_ms
                if lasts and (found.database, found.key) not in skipped:
                    self._add(found)

    @property
    def keys(self) -> int:
        """The keys that count."""
        return self._keys.total()

    def differences(self, restored: Fingerprint) -> Iterator[str]:
        """Yield a line for each way in which a restored copy differs."""
        for kind in sorted(self._keys.keys() | restored._keys.keys()):
            expected, found = self._keys[kind], restored._keys[kind]
            if expected != found:
                yield f"database {kind[0]} has {found:,} {kind[1]} instead of {expected:,}"
            elif self._sums[kind] != restored._sums[kind]:
                yield f"the {kind[1]} of database {kind[0]} have other names, values or TTLs"
        if missing := self._programs - restored._programs:
            yield f"{len(missing):,} scripts or libraries of functions are missing"

    def _add(self, entry: Entry) -> None:
        seed = xxh3_64_intdigest(_pack([entry.key, entry.expires_ms]))
        data_type, total = BY_CLASS[type(entry.value)], 0
        for record in data_type.content(chain([entry.value], entry.more), self._at_ms):
            total += xxh3_64_intdigest(_pack(record), seed)
        if total:  # else all its members expire
            self._keys[entry.database, data_type.plural] += 1
            self._sums[entry.database, data_type.plural] += total
