"""Documents by number, and a column for each field. It knows nothing of keyspaces."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable
from typing import Final, TypeAlias, final

import numpy as np
from librt.vecs import append, vec
from mypy_extensions import i64
from pyroaring import BitMap

from rafter_core.slices import STEPS_PER_SLICE, STEPS_PER_TURN, Incremental
from rafter_kv.data.search.indexing.arrays import as_array, as_bitmap, grown
from rafter_kv.data.search.indexing.extraction import Extract
from rafter_kv.data.search.indexing.row_columns import GeoColumn, NumericColumn, RowColumn
from rafter_kv.data.search.indexing.signed_vectors import SignedColumn, vector_column
from rafter_kv.data.search.indexing.value_codes import NOT_KEPT, ValueCodes
from rafter_kv.data.search.indexing.word_columns import TagColumn, TextColumn
from rafter_kv.data.search.language.schema import Field, Kind, Schema
from rafter_kv.data.search.summaries import Failure
from rafter_kv.slots import slot_of

Column: TypeAlias = TagColumn | TextColumn | RowColumn

_TABLES: Final = 64
"""The numbers are in so many dicts, since resizing one with a million keys takes long."""
_DOCUMENT_BYTES: Final = 140
_FREE_BYTES: Final = 64
"""What remains of a removed document until its number is reused."""
_DOCUMENT_COST: Final = 16


def _column(field: Field, schema: Schema) -> Column:
    if field.vector is not None:
        return vector_column(field.vector)
    if field.kind is Kind.TEXT:
        return TextColumn("" if b"NOSTEM" in field.flags else schema.language)
    if field.kind is Kind.TAG:
        return TagColumn()
    return NumericColumn() if field.kind is Kind.NUMERIC else GeoColumn()


@final
class Index:
    """While `putting` or `posting` is suspended, nothing else may use it. Numbers are reused."""

    def __init__(self, schema: Schema, unix_seconds: Callable[[], float] = lambda: 0.0) -> None:
        self._unix_seconds = unix_seconds
        self.schema = schema
        self.columns = [_column(field, schema) for field in schema.fields.values()]
        self.codes = {
            field.position: ValueCodes(field)
            for field in schema.fields.values()
            if field.kind in (Kind.TAG, Kind.NUMERIC) or b"SORTABLE" in field.flags
        }
        self._texts = [column for column in self.columns if isinstance(column, TextColumn)]
        self.signed = [column for column in self.columns if isinstance(column, SignedColumn)]
        self.keys: list[bytes] = []
        self.live = BitMap()
        """The documents that can be found."""
        self.failed = BitMap()
        """Those with a value that does not suit its field."""
        self.failed_by_field: defaultdict[int, BitMap] = defaultdict(BitMap)
        self.last_failures: dict[int, Failure] = {}
        """By the position of the field. As in Redis, one stays after its key is corrected."""
        self.searches: Counter[int] = Counter()
        """By dialect. This and `indexing_seconds` are counted by the callers, for FT.INFO."""
        self.indexing_seconds = 0.0
        self.with_field_deadline = BitMap()
        self.lengths = vec[i64]()
        """The words in all TEXT fields of each document."""
        self.total_length = 0
        self.deadlines = np.zeros(0, np.int64)
        self._slots = np.zeros(0, np.uint16)
        self._numbers: list[dict[bytes, int]] = [{} for _ in range(_TABLES)]
        self._free: list[int] = []
        self.key_bytes = 0
        self._mask = b""
        self._masked = BitMap()

    @property
    def used_bytes(self) -> int:
        """An estimate of its memory."""
        columns = sum([column.used_bytes for column in self.columns])
        columns += sum([codes.used_bytes for codes in self.codes.values()])
        return columns + self.key_bytes + _DOCUMENT_BYTES * self.count + self._unused_bytes

    @property
    def count(self) -> int:
        """The number of documents, be they live or failed."""
        return len(self.keys) - len(self._free)

    @property
    def _unused_bytes(self) -> int:
        return _FREE_BYTES * len(self._free)

    def share_of(self, key: bytes) -> int:
        """Estimate the bytes that removing a key frees: those of an average document."""
        if self.number_of(key) is None:
            return 0
        return (self.used_bytes - self._unused_bytes) // self.count - _FREE_BYTES

    def allocations(self) -> list[object]:
        """Return the parts to free one by one."""
        return [self.keys, self._free, *self._numbers, *self.columns, *self.codes.values()]

    def number_of(self, key: bytes) -> int | None:
        """Return the number of a document, be it live or failed."""
        return self._numbers[slot_of(key) % _TABLES].get(key)

    def putting(self, key: bytes, extract: Extract | None) -> Incremental[None]:
        """Replace a document, or with None remove it."""
        slot = slot_of(key)
        numbers = self._numbers[slot % _TABLES]
        number = numbers.pop(key, None)
        if number is not None:
            yield from self._removing(number)
        if extract is None:
            yield _DOCUMENT_COST // 4
            return
        number = numbers[key] = self._new_number(key, slot)
        if extract.deadline_ms:
            self.deadlines[number] = min(extract.deadline_ms, (1 << 63) - 1)
        if extract.has_field_deadline:
            self.with_field_deadline.add(number)
        if extract.entries is None:
            self.failed.add(number)
            position, reason = extract.fault
            self.failed_by_field[position].add(number)
            self.last_failures[position] = Failure(self._unix_seconds(), position, key, reason)
            yield _DOCUMENT_COST
            return
        length = values = 0
        for column, entry in zip(self.columns, extract.entries, strict=True):
            if entry is None:
                continue
            if isinstance(column, TextColumn):
                length += yield from column.adding(number, entry)
                continue
            column.add(number, entry)
            values += len(entry)
            if values > STEPS_PER_SLICE:
                yield values
                values = 0
        for position, codes in self.codes.items():
            codes.add(number, extract.values[position] if extract.values else NOT_KEPT)
        self.lengths[number] = length
        self.total_length += length
        self.live.add(number)
        yield _DOCUMENT_COST + 4 * (len(self.columns) + values) + min(length, STEPS_PER_TURN)

    @property
    def is_posted(self) -> bool:
        """Whether it can be searched."""
        return all(column.is_posted for column in self._texts)

    def posting(self) -> Incremental[None]:
        """Complete the work of `putting`, before a search."""
        for column in self._texts:
            yield from column.posting()

    def _new_number(self, key: bytes, slot: int) -> int:
        if self._free:
            number = self._free.pop()
            self.keys[number] = key
        else:
            number = len(self.keys)
            self.keys.append(key)
            self.lengths = append(self.lengths, 0)
        if number == len(self._slots):
            self._slots = grown(self._slots, 2 * number + 8)
            self.deadlines = grown(self.deadlines, 2 * number + 8)
        self._slots[number] = slot
        self.key_bytes += len(key)
        if self._mask and self._mask[slot]:
            self._masked.add(number)
        return number

    def _removing(self, number: int) -> Incremental[None]:
        for documents in self.failed_by_field.values() if number in self.failed else ():
            documents.discard(number)
        for codes in self.codes.values() if number in self.live else ():
            codes.remove(number)
        for documents in (self.live, self.failed, self.with_field_deadline, self._masked):
            documents.discard(number)
        for column in self.columns:
            if isinstance(column, RowColumn):
                column.remove(number)
            elif number in column.present:
                yield from column.removing(number)
        self.total_length -= int(self.lengths[number])
        self.lengths[number] = 0
        self.deadlines[number] = 0
        self.key_bytes -= len(self.keys[number])
        self.keys[number] = b""
        self._free.append(number)
        yield _DOCUMENT_COST + len(self.columns)

    def extract_of(self, number: int) -> Extract:
        """Return an equivalent of what was put, in one step."""
        entries = [column.entry(number) for column in self.columns] if number in self.live else None
        return Extract(entries, int(self.deadlines[number]), number in self.with_field_deadline)

    def in_slots(self, mask: bytes) -> BitMap:
        """Return the documents in the slots that have a 1 in a mask. The last one is cached."""
        if mask != self._mask:
            is_masked = np.frombuffer(mask, np.uint8)[self._slots[: len(self.keys)]]
            self._mask = mask
            self._masked = as_bitmap(np.flatnonzero(is_masked)) & (self.live | self.failed)
        return self._masked

    def due(self, after_ms: int, now_ms: int) -> BitMap:
        """Return the documents whose first deadline is after one time, and not after another."""
        return as_bitmap(np.flatnonzero((self.deadlines > after_ms) & (self.deadlines <= now_ms)))

    def length_of(self, documents: BitMap) -> int:
        """Return the words in some of the live documents; fast if that is nearly all."""
        if len(documents) == len(self.live):
            return self.total_length
        others = np.asarray(self.lengths)[as_array(self.live - documents)]
        return self.total_length - int(others.sum())
