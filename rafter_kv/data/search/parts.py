"""What groups report to the shard that merges a search. A *part* is the answer for some keys.

These formats travel between nodes.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple, TypeAlias

import msgspec

from rafter_kv.data.search.contents import Loaded
from rafter_kv.data.search.language.arguments import error

ROWS_MAX: Final = 1_000_000
"""The documents that an aggregation reads, or that lie before the end of a search's LIMIT."""
RESULTS_MAX: Final = 100_000
"""The results in a reply."""
BYTES_MAX: Final = 128 << 20
"""The loaded values of all parts."""
PAGE_BYTES: Final = 128 << 10
PAGE_ROWS: Final = 256

encode: Final = msgspec.msgpack.Encoder().encode
decode: Final = msgspec.msgpack.Decoder().decode

Rank: TypeAlias = tuple[bool, Any]
"""Sorts a document, together with its key: a flag that puts missing values last, and the value."""
Hit: TypeAlias = tuple[Rank, bytes, float, Loaded, Rank | None]
"""A document's rank, key, score and values. The second rank orders the nearest neighbors again."""
Statistics: TypeAlias = list[int]
"""The number of documents, of their words, and of the documents with each scored term."""

_decode_hits: Final = msgspec.msgpack.Decoder(
    list[tuple[tuple[bool, Any], bytes, float, dict[bytes, Any], tuple[bool, Any] | None]]
).decode


class Summary(NamedTuple):
    """One group's share of FT.INFO. `unscanned` of its `keys` are yet to be looked at."""

    name: bytes
    definition: Sequence[bytes]
    documents: int = 0
    failures: int = 0
    terms: int = 0
    records: int = 0
    used_bytes: int = 0
    word_bytes: int = 0
    vector_bytes: int = 0
    keys: int = 0
    unscanned: int = 0
    is_building: bool = False


class Failure(NamedTuple):
    """Why a key was not indexed: the field at `position` has an unsuitable value."""

    unix_time: float
    position: int
    key: bytes
    reason: str


class Details(msgspec.Struct):
    """More of FT.INFO, in a string after the `Summary`. Release 0.5 neither sends nor reads it."""

    failures: dict[int, int] = {}
    """By the position of a field, the documents that it keeps out of the index."""
    last_failures: list[Failure] = []
    searches: dict[int, int] = {}
    """By dialect, those that this replica has answered."""
    indexing_seconds: float = 0.0
    tags: int = 0
    positions: int = 0
    """The words of all documents, with repetitions."""
    key_bytes: int = 0
    tag_bytes: int = 0
    text_bytes: int = 0
    sorted_bytes: int = 0
    error: str = ""
    """The error of searches, if the replica has given up the index."""


decode_details: Final = msgspec.msgpack.Decoder(Details).decode


class Ticket(NamedTuple):
    """A position in the history of one replica's index, and the time of the first round."""

    identity: int
    position: int
    now_ms: int


class Part(NamedTuple):
    """`pages` are encoded lists of hits, in the order of their first rank and key."""

    total: int
    skipped: int
    """The first hits that were left out, because no other part exists."""
    nearest: int | None
    """The number of neighbors that the query asks for."""
    pages: Sequence[bytes]
    best: float = 0.0
    """The highest score of any match. It is sent only for a revised request with BM25STD.NORM."""

    def hits(self) -> Iterator[Hit]:
        """Decode the hits, one page at a time."""
        for page in self.pages:
            yield from _decode_hits(page)


def pack_parts(parts: Sequence[Part]) -> list[bytes]:
    """Return parts as strings of moderate size."""
    heads = [
        (part.total, part.skipped, part.nearest, len(part.pages), *filter(None, [part.best]))
        for part in parts
    ]
    return [encode(heads), *[page for part in parts for page in part.pages]]


def unpack_parts(words: Sequence[bytes]) -> list[Part]:
    """Undo `pack_parts`."""
    parts, at = [], 1
    for total, skipped, nearest, count, *best in decode(words[0]):
        parts.append(Part(total, skipped, nearest, words[at : at + count], *best))
        at += count
    return parts


def summed(statistics: Sequence[Statistics]) -> Statistics:
    """Return the statistics of several parts together."""
    return [sum(counts) for counts in zip(*statistics, strict=True)]


def check_size(rows: int = 0, results: int = 0, size_bytes: int = 0) -> None:
    """Raise CommandError if an answer is past a limit."""
    if results > RESULTS_MAX:
        raise error(f"the reply would have more than {RESULTS_MAX} results; use LIMIT")
    if rows > ROWS_MAX:
        raise error(f"the command would load more than {ROWS_MAX} documents; narrow the query")
    if size_bytes > BYTES_MAX:
        raise error(
            f"the command would load more than {BYTES_MAX >> 20} MiB; narrow the query, lower "
            "LIMIT, or name fewer fields in RETURN or LOAD"
        )
