"""`rafter-cli import --follow`: load a live Redis, follow it until a signal, and compare."""

from __future__ import annotations

import signal
import time
from collections import deque
from collections.abc import Callable
from contextlib import closing
from itertools import count, islice
from typing import Final

from rafter_kv.client.client import Client
from rafter_kv.client.connection import ServerError
from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.rdb.file_reader import INDEXES, NAMED_KEYS_MAX, Entry, RdbFile
from rafter_kv.terminal.output import Output, escaped
from rafter_kv.terminal.printing import complain, printable
from rafter_kv.tools.cli.import_progress import shown_progress
from rafter_kv.tools.cli.opened_files import fail
from rafter_kv.tools.importing.eviction_check import eviction_check
from rafter_kv.tools.importing.exact_writer import ExactWriter
from rafter_kv.tools.importing.follower import Follower
from rafter_kv.tools.importing.import_check import (
    DATABASES,
    INDEXES_LEFT_OUT,
    advise_mode,
    check_entries,
    check_omissions,
    fault_text,
)
from rafter_kv.tools.importing.importer import Importer, load_libraries
from rafter_kv.tools.importing.key_copies import ask, info_fields
from rafter_kv.tools.importing.replica_link import History, ReplicaLink
from rafter_kv.tools.importing.sync_file import read_sync_file

LINE_SECONDS: Final = 2.0
READY_LAG_SECONDS: Final = 2.0
QUIET_SECONDS: Final = 0.5
"""The source has to be without writes for this long, and during the last comparison."""
_IDLE_SECONDS: Final = 0.02
_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM)


class _HistoryReplaced(Exception):
    """The source could not continue the stream, and has sent a new RDB file."""


def follow(
    source: Client, connect: Callable[[int], Client], output: Output, may_skip: bool = False
) -> None:
    """Run the whole command. Ends the process with an error unless both sides end up equal.

    With `may_skip`, keys of types that rafter lacks are left out.
    """
    with source, connect(0) as target:
        info = source.call(b"INFO")
        if isinstance(info, bytes) and info_fields(info).get(b"cluster_enabled") == b"1":
            fail("--follow cannot follow a cluster; import an RDB file of each primary instead")
        for database in range(DATABASES):
            target.call(b"SELECT", database)
            if keys := target.call(b"DBSIZE"):
                fail(f"--follow needs an empty cluster, and database {database} has {keys} keys")
        advise_mode(target, is_of_cluster=False)
        with closing(ReplicaLink(source.open_connection)) as link:
            try:
                _Following(link, source, target, connect, may_skip).run(output)
            except RdbError as error:
                fail(f"the RDB file of the source: {fault_text(error)}")
            except OSError as error:
                fail(f"cannot keep the source's data in TMPDIR: {error.strerror}")


class _Following:
    def __init__(
        self,
        link: ReplicaLink,
        source: Client,
        target: Client,
        connect: Callable[[int], Client],
        may_skip: bool,
    ) -> None:
        self._may_skip = may_skip
        self._link = link
        self._source = source
        self._target = target
        self._connect = connect
        self._is_finishing = self._has_indexes = False
        self._state = ""
        self._shown_seconds = 0.0
        self._arrivals: deque[tuple[int, float]] = deque()  # offsets not applied yet, and when
        self._history: History
        self._follower: Follower

    def run(self, output: Output) -> None:
        complain("waiting for the RDB file of the source")
        is_first = True
        while True:
            while (history := self._link.history) is None:
                time.sleep(_IDLE_SECONDS)
            self._history = history
            keys, database = self._load(history, is_first)
            self._follower = Follower(
                history, database, self._source, self._target, self._tick, self._may_skip
            )
            try:
                self._follow(f"{keys:,} keys loaded; Ctrl-C or SIGTERM finishes the import")
                while not self._finish(output):
                    self._is_finishing = False
                    self._follow("not finished: clients still write to the source; stop them first")
                return
            except _HistoryReplaced:
                complain("the source no longer has the missed changes; loading everything again")
                history.close()
                self._arrivals.clear()
                is_first = False

    def _load(self, history: History, is_first: bool) -> tuple[int, int]:
        """Import the RDB file; return its number of keys, and the stream's first database."""
        size_bytes = history.dump.tell()
        history.dump.seek(0)
        file = RdbFile(history.dump, size_bytes, take_binary_document=lambda *_: None)
        entries = ((entry, entry.database) for entry in file.content())
        check_entries(entries)
        check_omissions(file, self._may_skip)
        self._has_indexes = INDEXES in file.passed_over
        if not is_first:
            ExactWriter(self._target).write([(0, [b"FLUSHALL"])])
        load_libraries(self._connect, file.libraries, replace=True)
        history.dump.seek(0)
        # Without replacing: a batch that was sent twice must not undo later changes.
        with (
            Importer(self._connect, replace=False) as importer,
            eviction_check(self._connect) as check,
            shown_progress("loading", size_bytes) as progress,
        ):
            counter = count(1)

            def add(entry: Entry) -> None:
                progress(next(counter), history.dump.tell())
                importer.add(entry, entry.database)
                check.add(entry, entry.database)

            stream_database = read_sync_file(history.dump, size_bytes, self._source, add)
            importer.finish()
            check.verify(importer.outcome.failed)
        history.dump.close()
        return importer.outcome.imported, stream_database

    def _follow(self, news: str) -> None:
        def finish(*_: object) -> None:
            self._is_finishing = True
            for number in _SIGNALS:  # a second signal aborts
                signal.signal(number, signal.default_int_handler)

        for number in () if self._is_finishing else _SIGNALS:
            signal.signal(number, finish)
        complain(news)
        while not self._is_finishing:
            self._tick()
            self._follower.apply(self._history.received)
            if not (self._link.is_up and self._follower.compare_some()):
                time.sleep(_IDLE_SECONDS)

    def _tick(self) -> None:
        """Print the lag periodically. Raises _HistoryReplaced, or the error that ended the link."""
        history, follower, arrivals = self._history, self._follower, self._arrivals
        if self._link.history is not history:
            raise _HistoryReplaced
        if follower.has_indexes and not self._has_indexes:
            self._has_indexes = True
            complain(INDEXES_LEFT_OUT)
        now = time.monotonic()
        if not arrivals or now - arrivals[-1][1] > 0.1:
            arrivals.append((history.received, now))
        while arrivals and arrivals[0][0] <= history.applied:
            arrivals.popleft()
        lag_seconds = now - arrivals[0][1] if arrivals else 0.0
        if not self._link.is_up:
            state = "disconnected"
        elif lag_seconds > READY_LAG_SECONDS:
            state = "catching up"
        elif self._is_finishing or not follower.is_verified:
            state = "comparing"
        else:
            state = "some keys cannot be imported" if follower.different else "ready for cutover"
        if state != self._state or now - self._shown_seconds >= LINE_SECONDS:
            self._state, self._shown_seconds = state, now
            complain(
                f"lag {history.received - history.applied:,} bytes, {lag_seconds:.1f} s; "
                f"{follower.compared:,} keys compared, {follower.repaired:,} copied again; {state}"
            )

    def _finish(self, output: Output) -> bool:
        """Compare and report; return False if the source is still in use."""
        follower, started = self._follower, time.monotonic()
        follower.catch_up()
        writes = follower.writes
        time.sleep(QUIET_SECONDS)
        follower.finish()
        if follower.writes == writes:
            follower.check_evictions()
        if follower.writes != writes:
            return False
        for (database, key), reason in islice(follower.different.items(), NAMED_KEYS_MAX):
            complain(f"database {database}, {escaped(key)}: {printable(reason)}")
        if follower.different:
            fail(f"{len(follower.different):,} keys differ; the first are above")
        if missing := _libraries(self._source) - _libraries(self._target):
            fail(f"{len(missing)} function libraries differ; copy them with FUNCTION DUMP")
        if follower.has_skipped:
            complain("keys of types that rafter lacks were left out")
        if self._has_indexes:
            complain(INDEXES_LEFT_OUT)
        seconds = time.monotonic() - started
        output.fields(
            {
                "compared": follower.compared,
                "repaired": follower.repaired,
                "seconds": round(seconds, 3),
            },
            plain=f"the cluster equals the source: {follower.compared:,} keys compared, "
            f"{follower.repaired:,} copied again; finished in {seconds:.1f} s",
        )
        return True


def _libraries(client: Client) -> set[bytes]:
    try:
        (listed,) = ask(client, [b"FUNCTION", b"LIST", b"WITHCODE"])
    except ServerError as error:
        if "unknown command" not in error.message:
            raise
        return set()  # before Redis 7
    return {library[b"library_code"] for library in listed}
