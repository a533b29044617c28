"""Builds RDB files, DUMP payloads and their parts."""

from __future__ import annotations

import lzf

from rafter_kv.data.rdb.checksum import crc64
from rafter_kv.data.rdb.primitives import write_length
from rafter_kv.data.rdb.stream_writer import ListpackWriter
from tests.kv.data.rdb.redis_values import NUMBERS

TEXTS = [b"", b"a", b"x" * 63, b"x" * 64, b"x" * 253, b"x" * 254, b"x" * 16384, b"007", b"-"]
ELEMENTS = [*TEXTS, *(b"%d" % number for number in NUMBERS), b"12", b"13"]
SETTINGS: dict[str, dict[str, int | str]] = {
    "packed": {},
    "plain": {
        "hash-max-listpack-entries": 0,
        "zset-max-listpack-entries": 0,
        "set-max-intset-entries": 0,
        "list-max-listpack-size": 1,
        "stream-node-max-entries": 1,
        "rdbcompression": "no",
    },
    "compressed": {
        "hash-max-listpack-value": 100_000,
        "zset-max-listpack-value": 100_000,
        "list-max-listpack-size": -5,
        "list-compress-depth": 1,
    },
}


def rdb_file(*records: bytes, version: int = 11, end: bytes = b"\xff") -> bytes:
    """Return a whole file with its checksum."""
    data = b"REDIS%04d" % version + b"".join(records) + end
    return data + crc64(data).to_bytes(8, "little") if version >= 5 else data


def compressed(text: bytes) -> bytes:
    data: bytes = lzf.compress(text)
    return b"\xc3" + write_length(len(data)) + write_length(len(text)) + data


def listpack(elements: list[bytes]) -> bytes:
    writer = ListpackWriter()
    writer.strings(elements)
    return writer.finish()


def sealed(body: bytes, version: int = 11) -> bytes:
    """Give a body the right footer."""
    body += version.to_bytes(2, "little")
    return body + crc64(body).to_bytes(8, "little")
