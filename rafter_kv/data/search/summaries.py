"""What a group reports for FT.INFO. These formats travel between nodes."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

import msgspec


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
