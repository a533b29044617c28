"""The encoding of a log record: a prefix of fixed size, then the body.

The prefix has everything that the index needs, so a scan can skip the body. The prefix has its own
checksum, so its length can be trusted before the body is read.

Both checksums are seeded with the segment's seed plus the record's offset. So bytes of another
segment, or of another offset in the same segment, are never valid. The prefix checksum covers the
checksum of the body, and the checksum of the prefix before (`chain`). So the bytes that remain of a
torn tail can never continue the log.

Layout, little endian (`RecordPrefix` explains the fields):

     0  u32  magic              16  u64  group         56  u64  last index
     4  u32  kind               24  u64  term          64  u64  term of the entries
     8  u32  length             32  u64  vote          72  u64  chain
    12  u32  synced offset      40  u64  commit        80  u64  body checksum
                                48  u64  first index   88  u64  prefix checksum
    96  body, then zeros up to a multiple of 8

The magic is `RfLr`, xor the low 32 bits of the segment's seed. Checksums are xxh3-64; that of the
prefix covers bytes 0 to 87. The first record's chain is the seed. Every record of a group has its
full hard state, but only the last one of a write has the new commit index. Bodies are msgpack:

    ENTRIES, COPY   [[term, index, kind, payload], …]
    GROUP, RESET    [format, base index, base term, [[index, membership], …], snapshot index,
                     snapshot term]

The version of the format is in the segment's header.
"""

import struct
from enum import IntEnum
from typing import Any, Final, NamedTuple, TypeAlias

from xxhash import xxh3_64, xxh3_64_intdigest

from rafter_core.entries import HardState
from rafter_core.long_bytes import LongBytes
from rafter_storage.file_system import Buffer

ALIGNMENT: Final = 8
PREFIX_BYTES: Final = 96
RECORD_BYTES_MAX = 1 << 30
PADDING: Final = tuple(bytes(count) for count in range(ALIGNMENT))

# The magic of a record also depends on the segment's seed: so a search in a recycled file does not
# stop at the records of an earlier segment.
_MAGIC: Final = int.from_bytes(b"RfLr", "little")
_MAGIC_MASK: Final = (1 << 32) - 1
_FIELDS: Final = struct.Struct("<4I9Q")
_CHECKSUM: Final = struct.Struct("<Q")
# Compiled code would look up an imported name or a method at each call.
_pack_fields: Final[Any] = _FIELDS.pack
_digest: Final[Any] = xxh3_64_intdigest
_FIELDS_BYTES: Final = _FIELDS.size
assert _FIELDS_BYTES + _CHECKSUM.size == PREFIX_BYTES


class RecordKind(IntEnum):
    """The kinds of records. The numbers are on disk: never reuse a number."""

    ENTRIES = 1
    """A group's hard state, and zero or more entries of one term."""
    MARK = 2
    """Belongs to no group: the segment is synced up to here, and the log begins at segment
    first_index."""
    GROUP = 3
    """All metadata of a group: the newest record counts."""
    RESET = 4
    """As GROUP, and all entries before it are void: a snapshot has replaced them."""
    COPY = 5
    """Entries of an older segment, written again: only their position changes."""
    REMOVED = 6
    """The group was removed, and its records before are void."""
    PADDING = 7
    """No content: fills a block under direct I/O."""


class RecordPrefix(NamedTuple):
    """The decoded prefix of a record.

    `length` counts prefix and body, without padding. `first_index` is 0 without entries. The
    segment was known to be synced up to `synced_offset` when the record was written: so recovery
    knows that a bad record before that offset had once been whole.
    """

    kind: int
    length: int
    synced_offset: int
    group: int
    hard_state: HardState
    first_index: int
    last_index: int
    entries_term: int
    chain: int
    body_checksum: int
    checksum: int


Body: TypeAlias = bytes | LongBytes


def align(length: int) -> int:
    """Round a length up to the alignment of records."""
    return (length + 7) & ~7


def magic_bytes(seed: int) -> bytes:
    """Return the first four bytes of every record in the segment with this seed."""
    return ((seed ^ _MAGIC) & _MAGIC_MASK).to_bytes(4, "little")


def encode_prefix(
    seed: int,
    offset: int,
    synced_offset: int,
    chain: int,
    kind: int,
    group: int,
    hard_state: HardState,
    entries_range: tuple[int, int, int],
    body: Body,
) -> tuple[bytes, int]:
    """Build the prefix of the record that will be written at `offset` of the segment `seed`.

    `entries_range` is (first index, last index, term) of the entries in `body`. Returns the
    prefix and its checksum, which is the next record's `chain`; the first record of a segment has
    the seed as its chain. Values beyond 64 bits raise `struct.error`.
    """
    checksum_seed = seed + offset
    term, vote, commit = hard_state
    first_index, last_index, entries_term = entries_range
    fields: bytes = _pack_fields(
        (seed ^ _MAGIC) & _MAGIC_MASK,
        kind,
        PREFIX_BYTES + len(body),
        synced_offset,
        group,
        term,
        vote,
        commit,
        first_index,
        last_index,
        entries_term,
        chain,
        _body_checksum(body, checksum_seed),
    )
    checksum: int = _digest(fields, checksum_seed)
    return fields + checksum.to_bytes(8, "little"), checksum


def _body_checksum(body: Body, seed: int) -> int:
    if not isinstance(body, LongBytes):
        checksum: int = _digest(body, seed)
        return checksum
    digest = xxh3_64(seed=seed)
    for chunk in body.chunks:
        digest.update(chunk)
    return int(digest.intdigest())


def decode_prefix(
    seed: int, data: Buffer, position: int, offset: int, offset_end: int
) -> RecordPrefix | None:
    """Return the prefix at `data[position:]`, or None if there is no valid prefix.

    `offset` is where these bytes lie in the segment, `offset_end` where the segment ends. A prefix
    is valid if its checksum matches at this offset and the record fits the segment. The caller
    checks the `chain`.
    """
    if position + PREFIX_BYTES > len(data):
        return None
    fields = memoryview(data)[position : position + _FIELDS_BYTES]
    (checksum,) = _CHECKSUM.unpack_from(data, position + _FIELDS_BYTES)
    if checksum != xxh3_64_intdigest(fields, seed + offset):
        return None
    (
        magic,
        kind,
        length,
        synced_offset,
        group,
        term,
        vote,
        commit,
        first_index,
        last_index,
        entries_term,
        chain,
        body_checksum,
    ) = _FIELDS.unpack(fields)
    if magic != (seed ^ _MAGIC) & _MAGIC_MASK or length < PREFIX_BYTES or synced_offset > offset:
        return None
    if offset + length > offset_end:
        return None
    return RecordPrefix(
        kind,
        length,
        synced_offset,
        group,
        HardState(term, vote, commit),
        first_index,
        last_index,
        entries_term,
        chain,
        body_checksum,
        checksum,
    )


def is_body_valid(
    seed: int, prefix: RecordPrefix, data: Buffer, position: int, offset: int
) -> bool:
    """Return whether the body of the record at `data[position:]` matches its checksum."""
    body = memoryview(data)[position + PREFIX_BYTES : position + prefix.length]
    if len(body) != prefix.length - PREFIX_BYTES:
        return False
    return bool(xxh3_64_intdigest(body, seed + offset) == prefix.body_checksum)
