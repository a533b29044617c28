"""Read the append-only files of Redis as the keys that they end with.

The commands are executed here, with expiry suspended as in a loading Redis: a deadline that has
passed may be extended by a later command. Only keys that commands name are held in memory, or all
keys if a command is about whole databases.
"""

from __future__ import annotations

import re
import shlex
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from itertools import chain
from pathlib import Path
from typing import BinaryIO, Final

from rafter_core.slices import finish
from rafter_kv.data.bloom_shape import FULL
from rafter_kv.data.commands.newer_payloads import RESTORING, permitted
from rafter_kv.data.commands.plain_values import keep_parts, plain_parts, plain_value
from rafter_kv.data.machine.effects import begin_command
from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.rdb.file_reader import COMMANDS, INDEXES, Entry, RdbFile
from rafter_kv.data.rdb.values import Value
from rafter_kv.data.state.databases import DATABASE_NUMBERS, DATABASES, Databases
from rafter_kv.data.values import collection
from rafter_kv.data.values.long_string import LongString
from rafter_kv.results import LongCommand, is_error
from rafter_kv.tools.importing.propagated import (
    drops_documents,
    is_about_indexes,
    spec_of,
    translated,
)

_NOT_REPLAYED: Final = ("scripting", "search")
"""Groups of commands whose effect depends on scripts or indexes, which an import lacks."""
UNFINISHED: Final = "an unfinished command or transaction at the end"
_LINE_BYTES_MAX: Final = 1024
_ARGUMENT_BYTES_MAX: Final = 512 << 20
_WHOLE_MEMBERS_MAX: Final = 10_000
_BEFORE_ALL_MS: Final = 1
_LIBRARY_NAME: Final = re.compile(rb"name=[\"']?(\w+)", re.IGNORECASE)


def listed_files(path: Path) -> list[Path]:
    """Return the files of a manifest, or of the one in a directory, in the order of loading.

    Raises RdbError and OSError.
    """
    manifests = sorted(path.glob("*.manifest")) if path.is_dir() else [path]
    if len(manifests) != 1:
        raise RdbError(f"an append-only directory has one *.manifest file, not {len(manifests)}")
    names: dict[str, list[str]] = {"b": [], "i": [], "h": []}
    try:
        for line in manifests[0].read_text().splitlines():
            if words := shlex.split(line, comments=True):
                fields = dict(zip(words[::2], words[1::2], strict=True))
                names[fields["type"]].append(fields["file"])
        files = [manifests[0].with_name(name) for name in names["b"] + names["i"]]
    except (KeyError, ValueError) as error:
        raise RdbError(f"{manifests[0].name} is not a Redis manifest") from error
    if not files:
        raise RdbError(f"{manifests[0].name} lists no files")
    return files


class AppendOnly:
    """Has the attributes of an `RdbFile`, and can be read repeatedly. Raises RdbError and OSError.

    The first file may begin with RDB data. Data appended after construction is ignored.
    """

    def __init__(
        self, files: Sequence[BinaryIO], is_chosen: Callable[[int, bytes], bool] | None = None
    ) -> None:
        self.is_of_cluster = False
        self._is_chosen = is_chosen
        self.offset = 0
        self.passed_over: Counter[str] = Counter()
        self.unread_keys: list[bytes] = []
        self._files = files
        self._sizes = [file.seek(0, 2) for file in files]
        self._libraries: dict[bytes, bytes] = {}
        self._databases = Databases()
        self._names: set[bytes] = set()
        self._json_names: set[bytes] = set()  # the keys of JSON commands
        self._filter_names: set[bytes] = set()
        self._holds_all = False
        self._start = 0  # of the commands in the first file
        if base := self._base():
            for _ in base.entries():
                pass
            self._start, self.unread_keys = base.offset, base.unread_keys
            self.passed_over, self.is_of_cluster = base.passed_over, base.is_of_cluster
            del self.passed_over[COMMANDS]
            for source in base.libraries:
                self._add_library(source)
        self._find_keys()
        self._replay()
        self.libraries = [*self._libraries.values()]

    def entries(self) -> Iterator[Entry]:
        """Yield the keys as they are after the last command."""
        if base := self._base():
            yield from (entry for entry in base.entries() if not self._is_held(entry))
        for number, keyspace in self._databases.numbered():
            for key in self._names:
                value = keyspace.look_at(key, _BEFORE_ALL_MS)
                if value is not None:
                    parts = _parts(value)
                    yield Entry(number, key, keyspace.deadline_ms(key), next(parts), parts)

    def content(self) -> Iterator[Entry]:
        """See `RdbFile`. Each key comes alone."""
        return self.entries()

    def _base(
        self, take_binary_document: Callable[[int, bytes], None] | None = None
    ) -> RdbFile | None:
        file = self._files[0]
        file.seek(0)
        is_rdb = file.read(1) in (b"R", b"V")
        file.seek(0)
        if not is_rdb:
            return None
        return RdbFile(
            file,
            self._sizes[0],
            may_be_base=True,
            is_chosen=self._check_left_out,
            take_binary_document=take_binary_document,
        )

    def _is_held(self, entry: Entry) -> bool:
        return entry.database < DATABASES and (self._holds_all or entry.key in self._names)

    def _find_keys(self) -> None:
        unknown: set[str] = set()
        for _, command in self._commands():
            spec = spec_of(command)
            if is_about_indexes(command) and not drops_documents(command):
                self.passed_over[INDEXES] += 1
            elif spec is None or (spec.group in _NOT_REPLAYED and command[0] != b"FUNCTION"):
                unknown.add(command[0].decode(errors="replace"))
            elif command[0] != b"FUNCTION":
                self._names.update(spec.keys(command))
                if command[0].startswith(b"JSON."):
                    self._json_names.update(spec.keys(command))
                elif spec.group == "bf":
                    self._filter_names.update(spec.keys(command))
                self._holds_all |= spec.is_keyless or bool(spec.patterns(command))
        if unknown:
            raise _not_replayable(", ".join(sorted(unknown)))

    def _replay(self) -> None:
        if base := self._base(self._check_binary_document):
            for entry in filter(self._is_held, base.entries()):
                self._names.add(entry.key)
                keyspace = self._databases.open(entry.database)
                keyspace.put(entry.key, finish(keep_parts(chain([entry.value], entry.more))))
                if entry.expires_ms is not None:
                    keyspace.set_deadline(entry.key, entry.expires_ms)
        for database, command in self._commands():
            if command[0] == b"FUNCTION":
                self._change_libraries(command)
            elif not is_about_indexes(command):
                self._execute(database, command)

    def _check_left_out(self, database: int, key: bytes) -> bool:
        """Return whether a key that is not read is chosen."""
        is_chosen = self._is_chosen is None or self._is_chosen(database, key)
        if is_chosen and key in self._filter_names:  # they would make one without its older items
            raise _not_replayable("commands on a Bloom filter whose format is not read")
        return is_chosen

    def _check_binary_document(self, _database: int, key: bytes) -> None:
        if key in self._json_names:
            raise RdbError(
                "later commands change this JSON document, whose binary encoding is not read; "
                "import from the running server with --follow"
            )

    def _execute(self, database: int, command: list[bytes]) -> None:
        spec, keyspace = spec_of(command), self._databases.open(database)
        assert spec is not None, "see `_find_keys`"
        now_ms = _BEFORE_ALL_MS
        is_relative = spec.name in RESTORING and b"ABSTTL" not in map(bytes.upper, command[4:])
        if spec.group == "stream" or (is_relative and command[2] != b"0"):  # they store the time
            deadlines = filter(None, map(keyspace.deadline_ms, spec.keys(command)))
            now_ms = min([int(time.time() * 1000), *deadlines]) - 1
        result = begin_command(keyspace, permitted([spec.name, *command[1:]]), now_ms)
        if isinstance(result, LongCommand):
            result = finish(result.executed())
        # The entry of an XIDMPRECORD may have been trimmed. A full filter ignores additions.
        is_harmless = spec.name == b"XIDMPRECORD" or result == FULL
        if isinstance(result, str) and is_error(result) and not is_harmless:
            raise _not_replayable(f"{spec.name.decode()} ({result[1:]})")

    def _change_libraries(self, command: list[bytes]) -> None:
        match command[1].upper():
            case b"LOAD":
                self._add_library(command[-1])
            case b"DELETE":
                self._libraries.pop(command[2], None)
            case b"FLUSH":
                self._libraries.clear()
            case other:
                raise _not_replayable(f"FUNCTION {other.decode()}")

    def _add_library(self, source: bytes) -> None:
        name = _LIBRARY_NAME.search(source)
        self._libraries[name[1] if name else source] = source

    def _commands(self) -> Iterator[tuple[int, list[bytes]]]:
        """Yield the translated commands of all files, each with its database."""
        for position, file in enumerate(self._files):
            file.seek(0 if position else self._start)
            database = 0
            try:
                for written in _committed(file, self._sizes[position]):
                    for command in translated(written):
                        if command[0] != b"SELECT":
                            yield database, command
                        elif (database := DATABASE_NUMBERS.get(command[-1], -1)) < 0:
                            raise _not_replayable(f"commands in databases above {DATABASES - 1}")
            except EOFError as error:
                if file is not self._files[-1]:
                    raise RdbError(f"{file.name} is truncated") from error
                self.passed_over[UNFINISHED] = 1


def _not_replayable(what: str) -> RdbError:
    return RdbError(f"cannot replay {what}; run BGREWRITEAOF on Redis first, or import an RDB file")


def _parts(value: collection.Value) -> Iterator[Value]:
    is_whole = isinstance(value, bytes | LongString) or len(value) <= _WHOLE_MEMBERS_MAX
    return iter([plain_value(value)]) if is_whole else plain_parts(value)


def _committed(file: BinaryIO, end: int) -> Iterator[list[bytes]]:
    """Yield commands up to an offset, deferring queued ones until EXEC. Raises EOFError."""
    queued: list[list[bytes]] = []
    while file.tell() < end:
        line = file.readline(_LINE_BYTES_MAX)
        if line.startswith(b"#"):
            continue
        command = [_argument(file) for _ in range(_count(file, line, b"*"))] or [b"PING"]
        if file.tell() > end:
            raise EOFError
        queued.append(command)
        if queued[0][0].upper() != b"MULTI" or command[0].upper() == b"EXEC":
            yield from queued
            queued = []
    if queued:
        raise EOFError


def _argument(file: BinaryIO) -> bytes:
    data = file.read(_count(file, file.readline(_LINE_BYTES_MAX), b"$"))
    end = file.read(2)
    if end != b"\r\n":
        raise EOFError if len(end) < 2 else _damaged(file)
    return data


def _count(file: BinaryIO, line: bytes, sign: bytes) -> int:
    if not line.endswith(b"\n") and len(line) < _LINE_BYTES_MAX:
        raise EOFError
    if line[:1] != sign or not line[1:-2].isdigit() or int(line[1:-2]) > _ARGUMENT_BYTES_MAX:
        raise _damaged(file)
    return int(line[1:-2])


def _damaged(file: BinaryIO) -> RdbError:
    return RdbError(f"{file.name} is damaged before byte {file.tell()}; see redis-check-aof")
