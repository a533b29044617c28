"""Checksums of the content of snapshots, which do not depend on groups or encodings."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from itertools import chain
from typing import Final

import msgspec
from xxhash import xxh3_64, xxh3_64_intdigest

from rafter_kv.data.rdb.file_reader import Entry
from rafter_kv.data.rdb.values import HashData, ListData, SetData, SortedSetData, StreamData
from rafter_kv.tools.backup.backup_entries import snapshot_content
from rafter_kv.tools.backup.backup_file import GroupSnapshot

_pack: Final = msgspec.msgpack.Encoder().encode
_NAMES: Final = {
    bytes: "strings", HashData: "hashes", ListData: "lists", SetData: "sets",
    SortedSetData: "sorted sets", StreamData: "streams",
}  # fmt: skip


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
                if self._lasts(found.expires_ms) and (found.database, found.key) not in skipped:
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

    def _lasts(self, deadline_ms: int | None) -> bool:
        return deadline_ms is None or deadline_ms > self._at_ms

    def _add(self, entry: Entry) -> None:
        seed = xxh3_64_intdigest(_pack([entry.key, entry.expires_ms]))
        ordered, unordered = xxh3_64(seed=seed), 0
        for part in chain([entry.value], entry.more):
            members: Iterable[object] = ()
            match part:
                case bytes():
                    ordered.update(part)
                case ListData(elements):
                    ordered.update(b"".join(map(_pack, elements)))
                case StreamData(entries):
                    ordered.update(b"".join(map(_pack, entries)))
                case SetData(members):
                    pass
                case SortedSetData(scores):
                    members = ((member, score + 0.0) for member, score in scores.items())  # -0
                case HashData(fields, deadlines):
                    items = ((field, text, deadlines.get(field)) for field, text in fields.items())
                    members = (item for item in items if self._lasts(item[2]))
            unordered += sum(xxh3_64_intdigest(_pack(each), seed) for each in members)
        if isinstance(part, StreamData):  # the last part has the rest
            ordered.update(_pack([part.last_id, *_consumer_groups(part)]))
        if unordered or not isinstance(part, HashData):  # else all its fields expire
            kind = entry.database, _NAMES[type(part)]
            self._keys[kind] += 1
            self._sums[kind] += ordered.intdigest() + unordered


def _consumer_groups(stream: StreamData) -> Iterator[object]:
    for group in sorted(stream.groups, key=lambda group: group.name):
        pending = [(each.id, each.consumer, each.deliveries) for each in group.pending]
        yield group.name, group.last_id, pending
