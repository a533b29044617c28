"""What groups report to the shard that merges a search. A *part* is the answer for some keys.

These formats travel between nodes.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple, TypeAlias, final

import msgspec

from rafter_kv.data.search.contents import Loaded
from rafter_kv.data.search.language.arguments import error

# Tests change the constants that are not `Final`, also in a compiled build.
ROWS_MAX = 1_000_000
"""The documents that an aggregation reads, or that lie before the end of a search's LIMIT."""
RESULTS_MAX = 100_000
"""The results in a reply."""
BYTES_MAX = 128 << 20
"""The loaded values of all parts."""
PAGE_BYTES: Final = 128 << 10
PAGE_ROWS = 256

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


class Ticket(NamedTuple):
    """A position in the history of one replica's index, and the time of the first round."""

    identity: int
    position: int
    now_ms: int


@final
class Part:
    """`pages` are encoded lists of hits, in the order of their first rank and key."""

    __slots__ = ("best", "nearest", "pages", "skipped", "total")

    def __init__(
        self, total: int, skipped: int, nearest: int | None, pages: list[bytes], best: float = 0.0
    ) -> None:
        self.total = total
        self.skipped = skipped
        """The first hits that were left out, because no other part exists."""
        self.nearest = nearest
        """The number of neighbors that the query asks for."""
        self.pages = pages
        self.best = best
        """The highest score of any match. It is sent only for BM25STD.NORM."""

    def hits(self, count: int) -> Iterator[list[Hit]]:
        """Decode the hits, and yield at most so many at a time."""
        for page in self.pages:
            hits: list[Hit] = _decode_hits(page)
            for begin in range(0, len(hits), count):
                yield hits[begin : begin + count]


def pack_parts(parts: list[Part]) -> list[bytes]:
    """Return parts as strings of moderate size."""
    heads: list[list[object]] = []
    words = [b""]
    for part in parts:
        heads.append([part.total, part.skipped, part.nearest, len(part.pages)])
        if part.best:
            heads[-1].append(part.best)
        words.extend(part.pages)
    words[0] = encode(heads)
    return words


def unpack_parts(words: list[bytes]) -> list[Part]:
    """Undo `pack_parts`."""
    parts, at = [], 1
    heads: list[list[Any]] = decode(words[0])
    for head in heads:
        end, best = at + head[3], head[4] if len(head) > 4 else 0.0
        parts.append(Part(head[0], head[1], head[2], words[at:end], best))
        at = end
    return parts


def summed(statistics: Sequence[Statistics]) -> Statistics:
    """Return the statistics of several parts together."""
    return [sum(counts) for counts in zip(*statistics, strict=True)]


def check_size(rows: int = 0, results: int = 0, size_bytes: int = 0) -> None:
    """Raise CommandError if an answer is past a limit."""
    if results and results > RESULTS_MAX:
        raise error(f"the reply would have more than {RESULTS_MAX} results; use LIMIT")
    if rows and rows > ROWS_MAX:
        raise error(f"the command would load more than {ROWS_MAX} documents; narrow the query")
    if size_bytes and size_bytes > BYTES_MAX:
        raise error(
            f"the command would load more than {BYTES_MAX >> 20} MiB; narrow the query, lower "
            "LIMIT, or name fewer fields in RETURN or LOAD"
        )
