"""The columns of TAG and TEXT fields: a vocabulary, and the word IDs of each document."""

from __future__ import annotations

from array import array
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final, final

import numpy as np
from librt.vecs import vec
from mypy_extensions import i64, u32
from pyroaring import BitMap

from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.costs import BYTES_PER_STEP, pages_of
from rafter_kv.data.search.indexing.arrays import (
    Array,
    as_numbers,
    common,
    cost_of,
    place_of,
    zeros,
)
from rafter_kv.data.search.indexing.extraction import Text
from rafter_kv.data.search.indexing.vocabulary import GAP, Vocabulary

ID_BYTES: Final = 4
_PAGE_IDS: Final = 1024
_SHORT_IDS: Final = 256
_UNITED_IDS: Final = 32
_UNITED_SINGLY_MAX: Final = 8
_TALLIED_SINGLY_MAX: Final = 128
"""More documents of one word are counted by numpy."""
_BATCH_IDS: Final = 1 << 16
_BATCH_MIN: Final = 8
_UNUSED_MAX: Final = 512
"""More unused words end a batch. One whose documents are replaced as they come never fills."""
_POSTING_BYTES: Final = 3
_DOCUMENT_BYTES: Final = 48


class WordColumn:
    """What TAG and TEXT fields share. While `adding` or `removing` is suspended, do not use it."""

    def __init__(self, language: str) -> None:
        self.vocabulary = Vocabulary(language)
        self.present = BitMap()
        self.records = 0
        """The pairs of a word and a document."""
        self._sequences: list[bytes] = []
        """By document number, the IDs of its words in their order."""
        self._bytes = 0

    @property
    def used_bytes(self) -> int:
        return self._bytes + _POSTING_BYTES * self.records + self.vocabulary.used_bytes

    def allocations(self) -> list[object]:
        """Return the parts to free one by one."""
        return [self.vocabulary, self._sequences]

    def _store(self, number: int, ids: array[int]) -> None:
        sequences = self._sequences
        if number >= len(sequences):
            sequences += [b""] * (number + 8 + number // 64 - len(sequences))
        sequences[number] = ids.tobytes()
        self.present.add(number)
        self._bytes += _DOCUMENT_BYTES + ID_BYTES * len(ids)

    def _take(self, number: int) -> array[int]:
        ids, self._sequences[number] = array("I", self._sequences[number]), b""
        self.present.discard(number)
        self._bytes -= _DOCUMENT_BYTES + ID_BYTES * len(ids)
        return ids

    def size_of(self, number: int) -> int:
        """Return the number of IDs that a document has."""
        return len(self._sequences[number]) // ID_BYTES if number in self.present else 0

    def having(self, ids: list[int], documents: BitMap | None) -> Incremental[BitMap]:
        """Return the documents that have any of the words, of some or of all. Do not change it."""
        if len(ids) == 1:
            return self._having(ids[0], documents)
        found = BitMap()
        for begin in range(0, len(ids), _UNITED_IDS):
            page = [self._having(each, documents) for each in ids[begin : begin + _UNITED_IDS]]
            for some in [BitMap.union(*page)] if len(page) > _UNITED_SINGLY_MAX else page:
                found |= some
            yield 4 * len(page) + cost_of(len(found))
        return found

    def _having(self, word_id: int, documents: BitMap | None) -> BitMap:
        found = self.vocabulary.postings[word_id]
        return found if documents is None else found & documents


class TagColumn(WordColumn):
    """The tags of one field."""

    def __init__(self) -> None:
        super().__init__("")

    def add(self, number: int, tags: list[bytes]) -> None:
        """Store the distinct tags of a document that has none."""
        ids, postings = self.vocabulary.ids_of(tags), self.vocabulary.postings
        for each in ids:
            postings[each].add(number)
        self.records += len(ids)
        self._store(number, array("I", ids))

    def removing(self, number: int) -> Incremental[None]:
        """Forget the tags of a document that is `present`."""
        ids = self._take(number)
        self.records -= len(ids)
        for begin in range(0, len(ids), _PAGE_IDS):
            unused = self.vocabulary.discard(ids[begin : begin + _PAGE_IDS], number)
            self.vocabulary.forget_unused(unused)
            yield min(len(ids), _PAGE_IDS)

    def entry(self, number: int) -> list[bytes] | None:
        """Return what was added for a document."""
        if number not in self.present:
            return None
        return [self.vocabulary.words[each] for each in array("I", self._sequences[number])]

    def sort_value(self, number: int) -> bytes | None:
        """Return the first tag of a document."""
        sequence = self._sequences[number] if number < len(self._sequences) else b""
        return self.vocabulary.words[memoryview(sequence).cast("I")[0]] if sequence else None


class TextColumn(WordColumn):
    """The words of one field, with how often each document has them."""

    def __init__(self, language: str) -> None:
        super().__init__(language)
        self._repeats: dict[int, list[BitMap]] = {}
        """By word, the documents for each binary digit of its count less one."""
        self._sort_values: list[bytes] = []
        self.sorted_bytes = 0
        self._unposted: dict[int, None] = {}
        self._unposted_ids = 0
        self._unused: set[int] = set()
        """Words that have no document, unless an unposted one has them."""

    def allocations(self) -> list[object]:
        return [*super().allocations(), self._repeats, self._sort_values]

    def adding(self, number: int, text: Text) -> Incremental[int]:
        """Store the text of a document that has none, for `posting`; return its number of words."""
        ids, gaps = array("I"), 0
        for words in text.pages:
            if words is None:
                ids.append(GAP)
                gaps += 1
            else:
                ids.fromlist(self.vocabulary.ids_of(words))
            if len(ids) > _SHORT_IDS:
                yield 1 + len(words or ()) // 2
        self._store(number, ids)
        self._unposted[number] = None
        self._unposted_ids += len(ids)
        if self._unposted_ids > _BATCH_IDS or len(self._unused) > _UNUSED_MAX:
            yield from self.posting()
        if text.sort_value:
            self._sort_values += [b""] * (number + 1 - len(self._sort_values))
            self._sort_values[number] = text.sort_value
            self._bytes += _DOCUMENT_BYTES + len(text.sort_value)
            self.sorted_bytes += len(text.sort_value)
        return len(ids) - gaps

    @property
    def is_posted(self) -> bool:
        """Whether the bitmaps are up to date, so that the column can be searched."""
        return not (self._unposted or self._unused)

    def posting(self) -> Incremental[None]:
        """Add the new documents to the bitmaps of their words, and forget unused words.

        Each bitmap is a few cache misses away, so it pays to visit it once for many documents.
        """
        numbers, self._unposted, self._unposted_ids = [*self._unposted], {}, 0
        is_batch = len(numbers) >= _BATCH_MIN
        short = [
            n for n in numbers if is_batch and len(self._sequences[n]) <= ID_BYTES * _BATCH_IDS
        ]
        if short:
            yield from self._posting_many(short)
        for number in {*numbers}.difference(short):
            counts = yield from _counting(array("I", self._sequences[number]))
            self.records += len(counts)
            for items in _pages(counts):
                for word_id, count in items:
                    self.vocabulary.postings[word_id].add(number)
                    for digit in range((count - 1).bit_length()):
                        if ((count - 1) >> digit) & 1:
                            self._repeating(word_id, digit).add(number)
                yield len(items)
        unused, self._unused = self._unused, set()
        for page in pages_of(unused, 2):
            self.vocabulary.forget_unused(page)
            yield 2 * len(page)

    def _posting_many(self, numbers: list[int]) -> Incremental[None]:
        sequences = [self._sequences[number] for number in numbers]
        ids = np.frombuffer(b"".join(sequences), np.uint32).astype(np.int64)
        owners = np.repeat(numbers, [len(each) // ID_BYTES for each in sequences])
        pairs, counts = np.unique(((ids << 32) | owners)[ids != GAP], return_counts=True)
        self.records += len(pairs)
        yield cost_of(16 * len(ids))
        yield from _adding_pairs(pairs, self.vocabulary.postings.__getitem__)
        for digit in range(int(counts.max(initial=1) - 1).bit_length()):
            repeated = pairs[(((counts - 1) >> digit) & 1).astype(bool)]
            yield from _adding_pairs(repeated, partial(self._repeating, digit=digit))

    def _repeating(self, word_id: int, digit: int) -> BitMap:
        digits = self._repeats.setdefault(word_id, [])
        while len(digits) <= digit:
            digits.append(BitMap())
        return digits[digit]

    def removing(self, number: int) -> Incremental[None]:
        """Forget the text of a document that is `present`."""
        if value := self.sort_value(number):
            self._sort_values[number] = b""
            self._bytes -= _DOCUMENT_BYTES + len(value)
            self.sorted_bytes -= len(value)
        ids = self._take(number)
        if number in self._unposted:
            del self._unposted[number]
            self._unposted_ids -= len(ids)
            self._unused.update(ids)
            return
        counts = yield from _counting(ids)
        self.records -= len(counts)
        for items in _pages(counts):
            for word_id in [word_id for word_id, count in items if count > 1]:
                for documents in self._repeats[word_id]:
                    documents.discard(number)
                if not any(self._repeats[word_id]):
                    del self._repeats[word_id]
            self._unused.update(self.vocabulary.discard([word_id for word_id, _ in items], number))
            yield len(items)

    def entry(self, number: int) -> Text | None:
        """Return an equivalent of what was added for a document, in one step."""
        if number not in self.present:
            return None
        page: list[bytes] = []
        pages: list[list[bytes] | None] = [page]
        for word_id in array("I", self._sequences[number]):
            if word_id == GAP:
                page = []
                pages += [None, page]
            else:
                page.append(self.vocabulary.words[word_id])
        return Text(pages, self.sort_value(number) or b"")

    def sort_value(self, number: int) -> bytes | None:
        """Return what a document is sorted by, if the field is SORTABLE."""
        if number not in self.present:
            return None
        return self._sort_values[number] if number < len(self._sort_values) else b""

    def having_phrase(self, words: tuple[bytes, ...], documents: BitMap) -> Incremental[BitMap]:
        """Return those of the documents in which the words are adjacent."""
        ids = [self.vocabulary.ids.get(word, GAP) for word in words]
        for word_id in dict.fromkeys(ids):
            documents = common(self.vocabulary.postings[word_id], documents)
            yield cost_of(len(documents))
        found, wanted, cost = array("I"), array("I", ids).tobytes(), 0
        for number in documents:
            sequence = self._sequences[number]
            at = sequence.find(wanted)
            while at > 0 and at % ID_BYTES:
                at = sequence.find(wanted, at + 1)
                yield 1
            if at >= 0:
                found.append(number)
            cost += 1 + len(sequence) // BYTES_PER_STEP
            if cost >= STEPS_PER_SLICE:
                yield cost
                cost = 0
        yield cost
        return BitMap(found, optimize=False)

    def counting(self, ids: list[int], documents: BitMap, numbers: vec[u32]) -> Incremental[Array]:
        """Return how often each of the documents, whose numbers these are, has any of the words."""
        tally, cost = _Tally(documents, numbers), 0
        for word_id in ids:
            count = tally.add(self.vocabulary.postings[word_id], 1)
            cost += cost_of(8 * count)
            repeats = self._repeats.get(word_id) if count else None
            for digit, repeating in enumerate(repeats or []):
                cost += cost_of(8 * tally.add(repeating, 1 << digit))
            if cost >= STEPS_PER_SLICE:
                yield cost
                cost = 0
        yield cost
        return tally.counts()


@final
class _Tally:
    """A count for each of some documents, whose numbers ascend."""

    def __init__(self, documents: BitMap, numbers: vec[u32]) -> None:
        self._documents, self._numbers = documents, numbers
        self._few = zeros(len(numbers))
        self._many: Array | None = None
        self._common = 0
        """What all documents have besides."""

    def add(self, having: BitMap, worth: int) -> int:
        """Add to the counts of the documents that are among others; return how many they are."""
        count: int = having.intersection_cardinality(self._documents)
        if count == len(self._numbers):
            self._common += worth
        elif count > _TALLIED_SINGLY_MAX:
            if self._many is None:
                self._many = np.zeros(len(self._numbers))
            some = np.frombuffer(common(having, self._documents).to_array(), np.uint32)
            self._many[np.asarray(self._numbers).searchsorted(some)] += worth
        elif count:
            is_wide = len(having) > _TALLIED_SINGLY_MAX
            self._add_singly(as_numbers(having & self._documents if is_wide else having), worth)
        return count

    def _add_singly(self, some: vec[u32], worth: int) -> None:
        numbers, counts = self._numbers, self._few
        at: i64 = 0
        for number in some:
            at = place_of(numbers, int(number), at)
            if at < len(numbers) and numbers[at] == number:
                counts[at] += float(worth)

    def counts(self) -> Array:
        """Return the counts, as doubles. Do not change them."""
        counts: Array = np.asarray(self._few)
        if self._many is not None:
            counts = counts + self._many
        return counts + float(self._common) if self._common else counts


def _pages(counts: Counter[int]) -> Iterator[list[tuple[int, int]]]:
    return iter([[*counts.items()]]) if len(counts) <= _PAGE_IDS else pages_of(counts.items())


def _counting(ids: array[int]) -> Incremental[Counter[int]]:
    counts: Counter[int] = Counter()
    for begin in range(0, len(ids), _PAGE_IDS):
        counts.update(ids[begin : begin + _PAGE_IDS])
        yield 1 + min(len(ids), _PAGE_IDS) // 8
    counts.pop(GAP, 0)
    return counts


def _adding_pairs(pairs: Array, bitmap_of: Callable[[int], BitMap]) -> Incremental[None]:
    """Add documents to bitmaps. The pairs ascend, and have the word's ID above 32 bits."""
    ids, numbers = pairs >> 32, array("I", pairs.astype(np.uint32).tobytes())
    begins = np.flatnonzero(np.diff(ids, prepend=GAP))
    ends = [*begins[1:].tolist(), len(pairs)]
    for page in pages_of(zip(ids[begins].tolist(), begins.tolist(), ends, strict=False)):
        for word_id, begin, end in page:
            if end - begin == 1:
                bitmap_of(word_id).add(numbers[begin])
            else:
                bitmap_of(word_id).update(numbers[begin:end])
        yield len(page)
