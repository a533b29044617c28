"""Checks a whole dump before anything is written, and reports what cannot be imported."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from itertools import chain
from typing import TYPE_CHECKING, Final, TypeAlias

from rafter_kv.client.client import Client
from rafter_kv.client.connection import RafterError
from rafter_kv.data.rdb.errors import RdbError, RdbFileError
from rafter_kv.data.rdb.file_reader import (
    ARRAYS,
    BINARY_DOCUMENTS,
    INDEXES,
    MODULE_KEYS,
    NAMED_KEYS_MAX,
    UNREAD_FILTERS,
    Entry,
)
from rafter_kv.data.rdb.short_keys import ShortKeys
from rafter_kv.data.rdb.values import JsonData
from rafter_kv.data.types.registry import BY_CLASS
from rafter_kv.terminal.output import escaped
from rafter_kv.terminal.printing import complain, printable

if TYPE_CHECKING:
    from rafter_kv.data.rdb.file_reader import RdbFile
    from rafter_kv.tools.importing.append_only import AppendOnly

Dump: TypeAlias = "RdbFile | AppendOnly"

DATABASES: Final = 16
KEY_BYTES_DEFAULT: Final = 64 << 10
KEY_BYTES_MAX: Final = 16 << 20
VALUE_BYTES_DEFAULT: Final = 64 << 20
BYTES_MAX: Final = 512 << 20
"""No setting allows a longer string or member."""
INDEXES_LEFT_OUT: Final = f"not imported: {INDEXES}; create the indexes again with FT.CREATE"


def check_entries(entries: Iterable[tuple[Entry | ShortKeys, int]]) -> None:
    """Read entries with their target databases, and warn of those above the default limits.

    Raises RdbError.
    """
    warnings = 0
    for entry, database in entries:
        check_database(database)
        if isinstance(entry, ShortKeys):
            continue
        longest = _longest_text(entry)
        for setting, size, default in (
            ("key_bytes_max", len(entry.key), KEY_BYTES_DEFAULT),
            ("value_bytes_max", longest, VALUE_BYTES_DEFAULT),
        ):
            if default < size <= BYTES_MAX and warnings < NAMED_KEYS_MAX:
                warnings += 1
                complain(f"{escaped(entry.key[:100])}: needs client.{setting} of {size} or more")


def refusal_of(entry: Entry, database: int) -> str:
    """Read an entry, and return why every cluster refuses it, or "". Raises RdbError."""
    check_database(database)
    size = _longest_text(entry)
    if len(entry.key) > KEY_BYTES_MAX:
        return f"a key of {len(entry.key):,} bytes exceeds the maximum of {KEY_BYTES_MAX:,}"
    if size > BYTES_MAX:
        return f"a string or member of {size:,} bytes exceeds the maximum of {BYTES_MAX:,}"
    return ""


def check_database(database: int) -> None:
    """Raise RdbError if rafter lacks a database."""
    if database >= DATABASES:
        raise RdbError(
            f"it has keys in database {database}, and rafter has 0 to {DATABASES - 1}; "
            "choose others with --db and --to-db"
        )


def _longest_text(entry: Entry) -> int:
    """Return the length of a string or document, or of the longest member of a collection."""
    strings = BY_CLASS[type(entry.value)].strings
    lengths = (max(map(len, strings(part)), default=0) for part in chain([entry.value], entry.more))
    return sum(lengths) if isinstance(entry.value, bytes | JsonData) else max(lengths)


def name_omissions(dump: Dump) -> None:
    """Print the contents of a dump that cannot be imported."""
    for what, count in dump.passed_over.items():
        # Definitions are not parsed, so their number is unknown.
        complain(INDEXES_LEFT_OUT if what == INDEXES else f"not imported: {what} ({count:,})")
    for key in dump.unread_keys:
        complain(f"not imported: {escaped(key)}")


def check_omissions(dump: Dump, may_skip: bool) -> None:
    """Name what cannot be imported. Raises RdbError if that includes keys, unless it `may_skip`."""
    name_omissions(dump)
    if not may_skip and (text := unsupported_text(dump.passed_over)):
        raise RdbError(text)


def unsupported_text(passed_over: Mapping[str, int]) -> str:
    """Say how many keys have types or encodings that rafter lacks; "" if none."""
    faults = []
    if count := passed_over.get(MODULE_KEYS, 0) + passed_over.get(ARRAYS, 0):
        faults.append(f"{count:,} keys have types that rafter lacks")
    if count := passed_over.get(UNREAD_FILTERS, 0):
        faults.append(f"{count:,} keys are {UNREAD_FILTERS}")
    if count := passed_over.get(BINARY_DOCUMENTS, 0):
        faults.append(
            f"{count:,} JSON documents have a binary encoding, as in Redis 8.8, and can be "
            "imported only from the running server, with --follow"
        )
    return "; ".join([*faults, "--skip-unsupported leaves them out"]) if faults else ""


def advise_mode(target: Client, *, is_of_cluster: bool) -> None:
    """Tell the user of `announce-mode` if the target announces another mode than the source."""
    with suppress(RafterError):
        info = target.call(b"INFO", b"cluster", read_only=True)
        if isinstance(info, bytes) and b"cluster_enabled:%d" % (not is_of_cluster) in info:
            mode = "cluster" if is_of_cluster else "standalone"
            complain(
                f"if the source runs in {mode} mode, its clients need that mode here too: run "
                f"CONFIG SET announce-mode {mode} before they connect"
            )


def fault_text(error: RdbError | OSError) -> str:
    """Say why a dump cannot be read, and where."""
    if isinstance(error, RdbFileError):
        at_key = "" if error.key is None else f", in the value of {escaped(error.key)}"
        return f"{printable(error.reason)} (byte {error.offset}{at_key})"
    if isinstance(error, OSError):
        return printable(f"{error.filename or 'it'} cannot be read: {error.strerror}")
    return printable(str(error))
