"""Sends the keys of a file to a cluster, in pipelines over several connections.

Each key is created by one idempotent command, so an import survives leader changes and can be
restarted. Short keys share a RAFTER.LOAD. If that fails, each gets a command of its own, as other
keys do. A large value is built under a temporary key and then renamed.
"""

from __future__ import annotations

import contextlib
import queue
import re
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from dataclasses import replace as changed
from itertools import chain
from typing import Any, Final, Self, TypeAlias

from rafter_kv.client.client import Client
from rafter_kv.client.connection import (
    RafterError,
    ServerError,
    Unavailable,
    UnknownOutcome,
)
from rafter_kv.data.rdb.file_reader import Entry, entry_at
from rafter_kv.data.rdb.short_keys import WORDS_PER_KEY, ShortKeys, short_value
from rafter_kv.data.rdb.values import HashData, JsonData, StreamData, Value
from rafter_kv.data.types.registry import BY_CLASS
from rafter_kv.tools.importing.import_commands import (
    BATCH_BYTES_MAX,
    BATCH_COMMANDS_MAX,
    Command,
    batches,
    commands_of,
    for_key,
    loading,
    name_beside,
    whole_key,
)
from rafter_kv.tools.importing.spreading import Spreading

CONNECTIONS: Final = 4
ARGUMENT_BYTES_MAX: Final = 4 << 20
"""Longer strings and payloads are sent in parts: a server may limit the length of an argument."""
PATIENCE_SECONDS: Final = 60.0
"""How long an import may make no progress. An election takes a few seconds."""
_PAUSE_SECONDS: Final = 0.2

FOR_ALL_KEYS: Final = frozenset({"MISCONF", "NOAUTH", "NOPERM", "OOM", "READONLY", "RESTORING"})
"""Errors that every further key would also get."""
_SHORT_KEYS_MAX: Final = 8192
_SHORT_BYTES_MAX: Final = 512 << 10
"""A batch is sent when its short keys reach one of these."""
_FAILURES_MAX: Final = 10
_KEY_BYTES: Final = 16
"""The least memory that a key takes beyond its name and value."""
_DIFFERS: Final = "it exists with another value or expiration time; --replace overwrites it"

FindDiffering: TypeAlias = Callable[[Client, int, Sequence[Entry]], Iterable[bool]]
"""Tells for each entry whether the key that exists in a database differs from it."""


@dataclass
class ImportCounts:
    """The number of keys by outcome."""

    imported: int = 0
    existing: int = 0
    """Left as they are."""
    failed: int = 0
    failures: list[tuple[bytes, str]] = field(default_factory=list)
    """The first keys that failed, and why."""

    def fail(self, key: bytes, reason: str) -> None:
        self.failed += 1
        if len(self.failures) < _FAILURES_MAX:
            self.failures.append((key, reason))

    def add(self, other: ImportCounts) -> None:
        self.imported += other.imported
        self.existing += other.existing
        self.failed += other.failed
        self.failures += other.failures[: _FAILURES_MAX - len(self.failures)]


class _Batch:
    """Keys of one database: short ones, and entries with a command for each."""

    def __init__(self, database: int, replace: bool) -> None:
        self.database = database
        self.replace = replace
        self.short = ShortKeys(database)
        self.entries: list[Entry] = []
        self.commands: list[Command] = []
        self.size_bytes = 0
        """Of the commands."""

    @property
    def is_full(self) -> bool:
        return (
            len(self.short) >= _SHORT_KEYS_MAX
            or self.short.size_bytes >= _SHORT_BYTES_MAX
            or len(self.entries) >= BATCH_COMMANDS_MAX
            or self.size_bytes >= BATCH_BYTES_MAX
        )

    def add(self, entry: Entry) -> bool:
        """Add an entry of one part with its own command, unless an argument would be too long."""
        command = whole_key(entry.key, entry.value, entry.expires_ms, self.replace)
        lengths = [len(text) for text in command if isinstance(text, bytes)]
        if max(lengths) > ARGUMENT_BYTES_MAX:
            return False
        self.entries.append(changed(entry, more=iter(())))  # `more` belongs to the file's reader
        self.commands.append(for_key(entry.key, command))
        self.size_bytes += sum(lengths)
        return True


class _Sender:
    """One connection to each database; used by one thread at a time."""

    def __init__(
        self,
        connect: Callable[[int], Client],
        stopping: threading.Event,
        find_differing: FindDiffering | None,
    ) -> None:
        self.find_differing = find_differing
        self._connect = connect
        self._stopping = stopping
        self._clients: dict[int, Client] = {}
        self._spreading = Spreading(stopping)
        self._may_load = True

    def client(self, database: int) -> Client:
        if database not in self._clients:
            self._clients[database] = self._connect(database)
        return self._clients[database]

    def close(self) -> None:
        for client in self._clients.values():
            client.close()

    def send(self, batch: _Batch) -> ImportCounts:
        """Create the keys of a batch, retrying commands whose outcome is unknown.

        Raises RafterError after PATIENCE_SECONDS without progress, and for FOR_ALL_KEYS. Keys
        that lack memory are retried for as long as the cluster is making space.
        """
        outcome = ImportCounts()
        client = self.client(batch.database)
        size_bytes = batch.size_bytes + batch.short.size_bytes
        size_bytes += _KEY_BYTES * (len(batch.entries) + len(batch.short))
        existing = self._load(client, batch, outcome)
        # The client's timeout covers a whole pipeline, and a comparison holds all its values.
        single = list(zip(batch.entries, batch.commands, strict=True))
        for at in range(0, len(single), BATCH_COMMANDS_MAX):
            existing += self._create(client, single[at : at + BATCH_COMMANDS_MAX], outcome)
        self._spreading.after_writing(client, size_bytes)
        for at in range(0, len(existing), BATCH_COMMANDS_MAX):
            self.count_existing(outcome, batch.database, existing[at : at + BATCH_COMMANDS_MAX])
        return outcome

    def _create(
        self, client: Client, left: list[tuple[Entry, Command]], outcome: ImportCounts
    ) -> list[Entry]:
        """Send a command for each entry until all are settled; return those whose keys exist."""
        existing: list[Entry] = []
        end = time.monotonic() + PATIENCE_SECONDS
        while left:
            failure: RafterError | None = None
            unsettled = left
            try:
                replies = client.call_many([command for _, command in left])
            except (Unavailable, UnknownOutcome) as error:
                failure = error
            else:
                unsettled = []
                has_space = any(map(_lacks_memory, replies)) and self._spreading.after_refusal(
                    client
                )
                for (entry, command), reply in zip(left, replies, strict=True):
                    if isinstance(reply, RafterError) and is_to_be_repeated(reply):
                        failure = reply
                        unsettled.append((entry, command))
                    elif has_space and _lacks_memory(reply):
                        end = time.monotonic() + PATIENCE_SECONDS
                        unsettled.append((entry, command))
                    elif not _settle(outcome, entry.key, reply):
                        existing.append(entry)
            if len(unsettled) < len(left):
                end = time.monotonic() + PATIENCE_SECONDS
            left = unsettled
            if failure and (time.monotonic() > end or self._stopping.wait(_PAUSE_SECONDS)):
                raise failure
        return existing

    def _load(self, client: Client, batch: _Batch, outcome: ImportCounts) -> list[Entry]:
        """Try once to create the short keys; return those that exist and are to be compared.

        The others that were not created become entries of the batch. Their own commands are
        repeated, or tell which key is refused and why.
        """
        keys, existing = batch.short, []
        results = self._load_results(client, keys, batch.replace)
        created = results.count(1)
        outcome.imported += created
        for at, result in enumerate(results) if created < len(results) else ():
            if result == 0 and self.find_differing is None:
                outcome.existing += 1
            elif result == 0:
                existing.append(entry_at(keys, at))
            elif result != 1:
                is_added = batch.add(entry_at(keys, at))
                assert is_added, "it is short"
        return existing

    def _load_results(self, client: Client, keys: ShortKeys, replace: bool) -> list[object]:
        """Return the result of RAFTER.LOAD for each key; None where there is none."""
        results: list[object] = []
        if self._may_load and len(keys):
            commands = loading(keys, replace)
            with contextlib.suppress(Unavailable, UnknownOutcome):
                for command, reply in zip(commands, client.call_many(commands), strict=True):
                    count = len(command) // WORDS_PER_KEY
                    results += reply if isinstance(reply, list) else [None] * count
                    # Such as for a user without the permission.
                    if isinstance(reply, ServerError) and reply.code not in ("BUSY", "OOM"):
                        self._may_load = False
        return results or [None] * len(keys)

    def count_existing(self, outcome: ImportCounts, database: int, entries: list[Entry]) -> None:
        """Count entries whose keys exist. If they are compared, those that differ have failed."""
        if self.find_differing is None or not entries:
            outcome.existing += len(entries)
            return
        verdicts = self.find_differing(self.client(database), database, entries)
        for entry, differs in zip(entries, verdicts, strict=True):
            if differs:
                outcome.fail(entry.key, _DIFFERS)
            else:
                outcome.existing += 1

    def execute(self, client: Client, commands: Iterable[Command]) -> None:
        """Execute commands in their order; raise the first error."""
        for batch in batches(commands):
            left = [*batch]
            while left:
                replies = client.call_many(left)
                errors = [reply for reply in replies if isinstance(reply, RafterError)]
                done = len(left) - len(errors)
                # Only the end of a pipeline can be sent again without changing the order.
                is_cut_short = all(map(_lacks_memory, replies[done:]))
                if errors and not (is_cut_short and self._spreading.after_refusal(client)):
                    raise errors[0]
                left = left[done:]
            size_bytes = sum(
                len(text) for each in batch for text in each if isinstance(text, bytes)
            )
            self._spreading.after_writing(client, size_bytes)


def _lacks_memory(reply: object) -> bool:
    return isinstance(reply, ServerError) and reply.code == "OOM"


def is_to_be_repeated(error: RafterError) -> bool:
    """Return whether an error is temporary, so that the command should be retried."""
    if isinstance(error, ServerError):
        return error.code == "BUSY"
    # A restore that has begun meanwhile may end with the deletion of all keys.
    is_restoring = str(error).startswith("LOADING the restore")
    return isinstance(error, Unavailable | UnknownOutcome) and not is_restoring


def _settle(outcome: ImportCounts, key: bytes, reply: object) -> bool:
    """Count a key by the reply to SET, RESTORE or RENAMENX. If it existed, return False instead."""
    if isinstance(reply, RafterError):
        if not isinstance(reply, ServerError) or reply.code in FOR_ALL_KEYS:
            raise reply
        if reply.code == "BUSYKEY":
            return False
        outcome.fail(key, reply.message)
    elif reply is None or reply == 0:
        return False
    else:
        outcome.imported += 1
    return True


class Importer:
    """A context manager that sends entries in the background as they are added.

    `connect` returns a new client for a database. Errors of earlier entries may be raised by any
    later call: RafterError when the import cannot go on. `outcome` is complete after `finish`.
    Without `replace`, existing keys are kept, and those that `find_differing` names have failed.
    """

    def __init__(
        self,
        connect: Callable[[int], Client],
        *,
        replace: bool,
        find_differing: FindDiffering | None = None,
    ) -> None:
        self.outcome = ImportCounts()
        self._replace = replace
        self._stopping = threading.Event()
        self._pool = ThreadPoolExecutor(CONNECTIONS)
        self._senders = [
            _Sender(connect, self._stopping, find_differing) for _ in range(CONNECTIONS)
        ]
        # Idle workers, each with the outcome of its last batch.
        self._free: queue.SimpleQueue[tuple[_Sender, ImportCounts | BaseException]] = (
            queue.SimpleQueue()
        )
        for sender in self._senders:
            self._free.put((sender, ImportCounts()))
        self._batch = _Batch(0, replace)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._stopping.set()
        self._pool.shutdown()
        for sender in self._senders:
            sender.close()

    def add(self, entry: Entry | ShortKeys, database: int) -> None:
        """Queue short keys, or an entry, consuming all its chunks."""
        if self._batch.database != database:
            self._send_batch()
            self._batch = _Batch(database, self._replace)
        batch = self._batch
        if isinstance(entry, ShortKeys):
            batch.short.extend(entry)
        elif (second := next(entry.more, None)) is not None:
            self._import_parts(entry, database, chain((entry.value, second), entry.more))
        elif not (
            batch.short.add(entry.key, entry.expires_ms, short_value(entry.value))
            or batch.add(entry)
        ):
            self._import_parts(entry, database, iter((entry.value,)))
        if batch.is_full:
            self._send_batch()

    def finish(self) -> None:
        """Wait until all entries have been sent and answered."""
        self._send_batch()
        for _ in self._senders:
            self._take_sender()

    def _send_batch(self) -> None:
        batch, self._batch = self._batch, _Batch(self._batch.database, self._replace)
        if batch.entries or len(batch.short):
            self._pool.submit(self._run, self._take_sender(), batch)

    def _take_sender(self) -> _Sender:
        """Wait for an idle sender, and count its results."""
        sender, result = self._free.get()
        if isinstance(result, BaseException):
            self._free.put((sender, ImportCounts()))
            raise result
        self.outcome.add(result)
        return sender

    def _run(self, sender: _Sender, batch: _Batch) -> None:
        result: ImportCounts | BaseException
        try:
            result = sender.send(batch)
        except BaseException as error:  # noqa: BLE001 - raised in the thread that waits for it
            result = error
        self._free.put((sender, result))

    def _import_parts(self, entry: Entry, database: int, parts: Iterator[Value]) -> None:
        sender = self._take_sender()
        outcome = ImportCounts()
        try:
            reply = _build(sender, database, entry, parts, self._replace)
            if reply == 0 and sender.find_differing is not None:  # the parts are consumed
                outcome.fail(entry.key, "another client has created it; run the import again")
            elif not _settle(outcome, entry.key, reply):
                whole = changed(entry, value=next(parts, entry.value), more=parts)
                sender.count_existing(outcome, database, [whole])
        except (Unavailable, UnknownOutcome) as error:
            # Parts cannot be repeated: a list would have them twice.
            outcome.fail(entry.key, f"{error}; run the import again")
        finally:
            self._free.put((sender, outcome))


def _build(
    sender: _Sender, database: int, entry: Entry, parts: Iterator[Value], replace: bool
) -> object:
    """Build a large value under a temporary key and rename it; return the last reply.

    If the key exists and stays, it returns None without reading `parts`.
    """
    client, key = sender.client(database), entry.key
    name = name_beside(key)

    def call(*command: bytes | str | int, read_only: bool = False) -> object:
        return client.call(*for_key(name, command), read_only=read_only)

    if not replace and call(b"EXISTS", key):
        return None
    data_type, expected = BY_CLASS[type(entry.value)], 0

    def counted(part: Value) -> Value:
        nonlocal expected
        expected += data_type.length(part) - len(
            part.deadlines if isinstance(part, HashData) else ()
        )
        return part

    parts = map(counted, parts)
    try:
        call(b"DEL", name)
        is_one_sequence = isinstance(entry.value, StreamData | JsonData)
        for some in [parts] if is_one_sequence else (iter([part]) for part in parts):
            sender.execute(client, (for_key(name, each) for each in commands_of(name, some)))
        length = call(*data_type.length_command.split(), name, read_only=True)
        # A document is written at once, and may be stored as a shorter text.
        if isinstance(length, int) and length < (
            1 if isinstance(entry.value, JsonData) else expected
        ):
            raise ServerError("ERR the value was evicted while it was written; raise maxmemory")
        if entry.expires_ms is not None:
            call(b"PEXPIREAT", name, entry.expires_ms)
        reply = call(b"RENAME" if replace else b"RENAMENX", name, key)
        if reply == 0:
            call(b"DEL", name)
        return reply
    except RafterError as error:
        with contextlib.suppress(RafterError):
            call(b"DEL", name)
        if type(error) is ServerError:
            may_expire = entry.expires_ms or (
                isinstance(entry.value, HashData) and entry.value.deadlines
            )
            return b"OK" if may_expire and error.message == "ERR no such key" else error
        raise


def load_libraries(
    connect: Callable[[int], Client], sources: Sequence[bytes], *, replace: bool
) -> tuple[int, list[str]]:
    """Load function libraries. Raises RafterError.

    Returns how many were loaded, and the names of those that exist with other code and were kept.
    """
    count, differing = 0, []
    with connect(0) as client:
        for source in sources:
            try:
                client.call(b"FUNCTION", b"LOAD", *([b"REPLACE"] if replace else []), source)
                count += 1
            except ServerError as error:
                match = re.fullmatch("ERR Library '(.*)' already exists", error.message)
                if match is None:
                    first_line = source[:100].partition(b"\n")[0].decode(errors="replace")
                    raise ServerError(f"{error.message} (loading {first_line})") from error
                found: Any = client.call(
                    b"FUNCTION", b"LIST", b"LIBRARYNAME", match[1], b"WITHCODE", read_only=True
                )
                if all(each[b"library_code"] != source for each in found):
                    differing.append(match[1])
    return count, differing
