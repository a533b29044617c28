"""A replica's side of a check: it answers the queries of the group's leader.

A query is a name, which the leader repeats until it has the answer:

`check-files TOKEN`
    1 if the log is damaged, else 0.
`check-keys FIRST END TOKEN`
    The digest of these buckets, where the log has a RAFTER.MARK of this name.
`check-map INDEX ENCODING`
    The digest of group 0, if it is at this index and the node uses this encoding.

Work starts with the first query, so marks in a replayed log cost almost nothing.
"""

import asyncio
import logging
import re
from collections.abc import Callable, Coroutine
from contextlib import closing
from dataclasses import dataclass
from typing import Final

from rafter_core.log_event import LogEvent
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.state.digest import StateDigest
from rafter_kv.data.state.table.hashing import BUCKET_COUNT
from rafter_storage.errors import StorageError
from rafterd.integrity.stored_files import StoredFiles
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.placement import SYSTEM_GROUP

logger: Final = logging.getLogger(f"rafter.{__name__}")

FILES: Final = b"check-files"
KEYS: Final = b"check-keys"
MAP_ENCODING: Final = b"0.1.0"
"""Change it if equal maps get a different digest. Released nodes send their version here."""
WORKING: Final = -1
UNKNOWN: Final = -2
"""The answer of a replica that has not applied the mark, or cannot finish the work."""

IDLE_SECONDS: Final = 10.0
"""Work that no leader has asked about for this long is dropped."""
STEPS_PER_PAUSE: Final = 512
PAUSE_SECONDS: Final = 0.005

_MARK: Final = re.compile(KEYS + rb" (\d{1,4}) (\d{1,4}) ")


def map_query(replica: Replica) -> bytes:
    """Return the query for the present state of a replica of group 0."""
    return b"check-map %d %s" % (replica.node.applied, MAP_ENCODING)


@dataclass(slots=True)
class _Job:
    name: bytes
    replica: Replica
    asked_seconds: float
    digest: StateDigest | None = None
    answer: int | None = None
    is_dropped: bool = False

    def is_wanted(self) -> bool:
        return not (self.is_dropped or self.replica.is_condemned or self.replica.is_installing)

    def unfreeze(self) -> None:
        digest, self.digest = self.digest, None
        if digest is not None:
            digest.close()


class Examiner:
    """Examines one shard's replicas, one at a time for each kind of work. On the shard's loop."""

    def __init__(
        self,
        files: StoredFiles,
        spawn: Callable[[Coroutine[None, None, None]], None],
        now_seconds: Callable[[], float],
    ) -> None:
        self._files = files
        self._spawn = spawn
        self._now_seconds = now_seconds
        self._jobs: dict[tuple[int, bytes], _Job] = {}
        self._turns = {FILES: asyncio.Lock(), KEYS: asyncio.Lock()}

    def mark(self, replica: Replica, name: bytes) -> None:
        """Freeze keys if the mark that is being applied belongs to a check."""
        found, machine = _MARK.match(name), replica.machine
        if found is None or not int(found[1]) < int(found[2]) <= BUCKET_COUNT:
            return
        assert isinstance(machine, KeyValueMachine), "only data groups have marks"
        job = self._add(replica, KEYS, name)
        job.digest = StateDigest(
            machine.databases, machine.timestamp_ms, int(found[1]), int(found[2])
        )

    def answer(self, replica: Replica, name: bytes) -> int:
        """Return the answer to a query, WORKING or UNKNOWN."""
        if replica.group == SYSTEM_GROUP and name == map_query(replica):
            return UNKNOWN if replica.is_busy or replica.is_installing else replica.machine.hash()
        kind = name.partition(b" ")[0]
        job = self._jobs.get((replica.group, kind))
        if job is None or job.name != name or job.replica is not replica:
            if kind != FILES:
                return UNKNOWN
            job = self._add(replica, kind, name)
        job.asked_seconds = self._now_seconds()
        if job.answer is None:
            job.answer = WORKING
            self._spawn(self._run(kind, job))
        return job.answer

    def housekeep(self) -> None:
        """Drop abandoned work. Call it once a second."""
        oldest_seconds = self._now_seconds() - IDLE_SECONDS
        for key, job in [*self._jobs.items()]:
            if job.asked_seconds < oldest_seconds or not job.is_wanted():
                self._drop(key)

    def _add(self, replica: Replica, kind: bytes, name: bytes) -> _Job:
        self._drop((replica.group, kind))
        job = self._jobs[replica.group, kind] = _Job(name, replica, self._now_seconds())
        return job

    def _drop(self, key: tuple[int, bytes]) -> None:
        job = self._jobs.pop(key, None)
        if job is not None:
            job.is_dropped = True
            job.unfreeze()

    async def _run(self, kind: bytes, job: _Job) -> None:
        answer = UNKNOWN
        async with self._turns[kind]:
            try:
                if kind == FILES:
                    answer = int(not await self._files.verify(job.replica, job.is_wanted))
                else:
                    answer = await _compute(job)
            except (StorageError, RuntimeError) as error:
                logger.warning(LogEvent("check interrupted", group=job.replica.group, error=error))
        job.answer = answer if job.is_wanted() else UNKNOWN
        job.unfreeze()


async def _compute(job: _Job) -> int:
    if job.digest is None:
        return UNKNOWN
    with closing(job.digest.compute()) as work:
        while job.is_wanted():
            steps = 0
            try:
                while steps < STEPS_PER_PAUSE:
                    steps += next(work)
            except StopIteration as end:
                return int(end.value)
            await asyncio.sleep(PAUSE_SECONDS)
    return UNKNOWN
