"""Reads the RDB file of a live source, which can supply the JSON documents that the file cannot.

Those in a binary encoding are read from the source, as they are by then. The replication stream may
therefore repeat a change; the comparison in `follower` corrects that.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import BinaryIO

from rafter_kv.client.client import Client
from rafter_kv.client.connection import RafterError
from rafter_kv.data.rdb.file_reader import Entry, RdbFile
from rafter_kv.data.rdb.modules import JSON_TYPE, module_type_of
from rafter_kv.data.rdb.payload import load
from rafter_kv.tools.importing.import_check import DATABASES
from rafter_kv.tools.importing.import_commands import BATCH_BYTES_MAX, BATCH_COMMANDS_MAX
from rafter_kv.tools.importing.key_copies import expiry_command, read_source


def read_sync_file(
    file: BinaryIO, size_bytes: int, source: Client, add: Callable[[Entry], None]
) -> int:
    """Call `add` for each key; return the database in which the replication stream begins.

    Raises RdbError and RafterError.
    """
    expiry = expiry_command(source)
    keys: list[bytes] = []
    page_database = page_offset = 0

    def add_documents() -> None:
        while keys:
            copies = read_source(source, page_database, keys, expiry)[2]
            for key, (payload, expires_ms) in zip(keys, copies, strict=False):
                if payload is not None and module_type_of(payload) == JSON_TYPE:
                    add(Entry(page_database, key, expires_ms, load(payload), iter(())))
            del keys[: len(copies)]

    def take(database: int, key: bytes) -> None:
        nonlocal page_database, page_offset
        if database >= DATABASES:
            raise RafterError(f"the source uses database {database}, which rafter lacks")
        is_full = len(keys) >= BATCH_COMMANDS_MAX or rdb.offset - page_offset > BATCH_BYTES_MAX
        if is_full or database != page_database:
            add_documents()
            page_database, page_offset = database, rdb.offset
        keys.append(key)

    rdb = RdbFile(file, size_bytes, take_binary_document=take)
    for entry in rdb.entries():
        add(entry)
    add_documents()
    return rdb.stream_database
