"""Read keys from a live Redis and from a cluster, and compare them whatever their encodings."""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import chain
from typing import Any, Final, NamedTuple

import msgspec
from xxhash import xxh3_128_intdigest

from rafter_kv.client.client import Client
from rafter_kv.client.connection import RafterError, ServerError, Unavailable
from rafter_kv.data.bloom_shape import FILTER_BYTES_MAX
from rafter_kv.data.rdb.bloom_filters import read_layers
from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.rdb.modules import BLOOM_TYPE, is_binary_document, module_type_of
from rafter_kv.data.rdb.payload import dump, load
from rafter_kv.data.rdb.source import Source
from rafter_kv.data.rdb.values import BloomData, JsonData, Value
from rafter_kv.data.types.registry import BY_CLASS
from rafter_kv.tools.all_groups import milliseconds
from rafter_kv.tools.importing.exact_writer import checked, patiently
from rafter_kv.tools.importing.import_commands import Command, for_key

TOLERANCE_MS: Final = 1000
"""Deadlines may differ by this much, and what expires this soon counts as gone."""
_POSITION: Final = (b"INFO", b"replication")
_READS_MAX: Final = 10
_DUMPED_FILTER_BYTES_MAX: Final = 1 << 20


class Copy(NamedTuple):
    """A key: its DUMP, or None if it does not exist, and its deadline as Unix time."""

    payload: bytes | None
    expires_ms: int | None


def ask(client: Client, *commands: Command) -> list[Any]:
    """Return the replies to commands that may be repeated. Raises RafterError."""
    return patiently(lambda: checked(client.call_many(commands)))


def info_fields(text: bytes) -> dict[bytes, bytes]:
    """Parse a reply to INFO."""
    return dict(line.partition(b":")[::2] for line in text.splitlines())


def expiry_command(client: Client) -> bytes:
    """Return the most exact command for deadlines that a server has."""
    version = info_fields(ask(client, [b"INFO", b"server"])[0])[b"redis_version"]
    return b"PEXPIRETIME" if int(version.partition(b".")[0]) >= 7 else b"PTTL"


def read_source(
    client: Client, database: int, keys: Sequence[bytes], expiry: bytes
) -> tuple[bytes, int, list[Copy]]:
    """Return a replication ID, an offset, and the keys as they are at exactly that offset.

    A source that is out of memory may return only the first keys, but at least one. JSON documents
    in a binary encoding are returned as text, for which all keys are read again.
    """
    documents: set[bytes] = set()
    failure: RafterError = Unavailable("keys of the source keep changing their types")
    for _ in range(_READS_MAX):
        try:
            identity, offset, copies = _read_at_once(client, database, keys, expiry, documents)
        except ServerError as error:
            if not documents:
                raise
            documents, failure = set(), error  # one of them may have become another type
            continue
        pairs = zip(keys, copies, strict=False)
        binary = {key for key, copy in pairs if is_binary_document(copy.payload or b"")}
        if not binary:
            return identity, offset, copies
        documents |= binary
    raise failure


def _read_at_once(
    client: Client, database: int, keys: Sequence[bytes], expiry: bytes, documents: Container[bytes]
) -> tuple[bytes, int, list[Copy]]:
    reads: list[Command] = [_POSITION, [b"TIME"], *_reads(keys, expiry, documents)]
    try:
        replies = ask(client, [b"SELECT", database], [b"MULTI"], *reads, [b"EXEC"])[-1]
    except ServerError as error:
        if error.code != "OOM":
            raise
        replies = _read_between_writes(client, database, keys, expiry, documents)
    checked(replies)
    fields = info_fields(replies[0])
    copies = _copies(replies[2:], milliseconds(*replies[1]) if expiry == b"PTTL" else 0)
    for at, copy in enumerate(copies):
        if copy.payload is not None and keys[at] in documents:
            copies[at] = Copy(dump(JsonData(copy.payload)), copy.expires_ms)
    return fields[b"master_replid"], int(fields[b"master_repl_offset"]), copies


def _read_between_writes(
    client: Client, database: int, keys: Sequence[bytes], expiry: bytes, documents: Container[bytes]
) -> list[Any]:
    """Read without MULTI, in which Redis refuses even reads at `maxmemory`.

    A pipeline is as good if the offset is the same at both ends. Redis runs a short one at once.
    """
    while True:
        reads = _reads(keys, expiry, documents)
        _, *replies, after = ask(
            client, [b"SELECT", database], _POSITION, [b"TIME"], *reads, _POSITION
        )
        if len({info_fields(each)[b"master_repl_offset"] for each in (replies[0], after)}) == 1:
            return replies
        if len(keys) <= 1:
            raise Unavailable("the source is at maxmemory, and changes during every read")
        keys = keys[: len(keys) // 2]


def read_target(
    client: Client, database: int, originals: Mapping[bytes, Copy]
) -> dict[bytes, Copy]:
    """Read the target's copies of keys. They must not be written meanwhile."""
    filters = [
        key
        for key, original in originals.items()
        if filter_bytes(original.payload) > _DUMPED_FILTER_BYTES_MAX
    ]
    return read_copies(client, database, [*originals], filters)


def read_copies(
    client: Client, database: int, keys: Sequence[bytes], filters: Iterable[bytes]
) -> dict[bytes, Copy]:
    """Read keys of the target. Those in `filters` may be Bloom filters of any size."""
    copies = {key: copy for key in filters if (copy := _read_filter(client, database, key))}
    keys = [key for key in keys if key not in copies]
    reads = [for_key(key, each) for key in keys for each in _reads([key], b"PEXPIRETIME")]
    replies = ask(client, [b"SELECT", database], *reads)[1:]
    return copies | dict(zip(keys, _copies(replies, 0), strict=True))


def _read_filter(client: Client, database: int, key: bytes) -> Copy | None:
    """Read a Bloom filter in chunks, as it may not fit in a reply; None if the key has none."""
    select: Command = [b"SELECT", database]
    cursor, chunks = 0, list[bytes]()
    try:
        while cursor or not chunks:
            cursor, chunk = ask(client, select, [b"BF.SCANDUMP", key, cursor])[1]
            chunks.append(chunk)
    except ServerError:
        return None  # DUMP tells what it has instead, or reports the error
    value = BloomData(chunks[0], 0, b"".join(chunks[1:]))
    chunks.clear()
    return _copies([dump(value), ask(client, select, [b"PEXPIRETIME", key])[1]], 0)[0]


def filter_bytes(payload: bytes | None) -> int:
    """Return the size of the Bloom filter in a payload, or 0 if it has none that rafter reads."""
    if payload and module_type_of(payload) == BLOOM_TYPE:
        source = Source(payload)
        source.take_byte()
        with suppress(RdbError):
            return read_layers(source)[0].size_bytes
    return 0


def value_of(payload: bytes) -> Value:
    """Like `load`, but a Bloom filter may be larger than RESTORE allows. Raises RdbError."""
    is_filter = module_type_of(payload) == BLOOM_TYPE
    return load(payload, FILTER_BYTES_MAX) if is_filter else load(payload)


def _reads(keys: Sequence[bytes], expiry: bytes, documents: Container[bytes] = ()) -> list[Command]:
    reads: list[Command] = []
    for key in keys:
        reads += [b"JSON.GET", key, b"."] if key in documents else [b"DUMP", key], [expiry, key]
    return reads


def _copies(replies: list[Any], base_ms: int) -> list[Copy]:
    return [
        Copy(None if ms == -2 else payload, None if ms < 0 else base_ms + ms)
        for payload, ms in zip(replies[::2], replies[1::2], strict=True)
    ]


def are_equal(one: Copy, other: Copy, now_ms: int) -> bool:
    """Return whether two copies are the same to an application. Raises RdbError."""
    is_timely = have_same_deadline(one.expires_ms, other.expires_ms)
    if is_timely and (one.payload or b"")[:-10] == (other.payload or b"")[:-10]:
        return True  # but for the version in the footer
    first, second = (copy_content(copy, now_ms + TOLERANCE_MS) for copy in (one, other))
    return first == second and (is_timely or first is None)


def have_same_deadline(one_ms: int | None, other_ms: int | None) -> bool:
    """Return whether two keys expire at about the same time, or never."""
    return abs((one_ms or 0) - (other_ms or 0)) <= TOLERANCE_MS


def copy_content(copy: Copy, at_ms: int) -> object:
    """Return the `content_of` a copy. Raises RdbError."""
    if copy.payload is None:
        return None
    return content_of(map(value_of, [copy.payload]), copy.expires_ms, at_ms)


def content_of(parts: Iterator[Value], expires_ms: int | None, at_ms: int) -> object:
    """Return a key's type and a digest of what it holds at a time; None if it is gone by then."""
    if expires_ms is not None and expires_ms <= at_ms:
        return None
    first = next(parts)
    data_type = BY_CLASS[type(first)]
    records = map(msgspec.msgpack.encode, data_type.content(chain([first], parts), at_ms))
    digest = sum(map(xxh3_128_intdigest, records))
    return (data_type.name, digest) if digest else None
