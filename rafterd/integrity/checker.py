"""Schedules the checks of the groups that a shard leads, and acts on all leaders' verdicts."""

import asyncio
import logging
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, Final

from rafter_core.log_event import LogEvent
from rafter_storage.file_system import FileSystem
from rafter_transport.payload import PayloadError
from rafterd.boot import ShardBoot
from rafterd.counters import Counter
from rafterd.integrity.examiner import UNKNOWN, Examiner
from rafterd.integrity.group_check import GroupCheck
from rafterd.integrity.stored_files import StoredFiles
from rafterd.kv_service.kv_host import KvHost
from rafterd.multiraft.admin import AdminMessage, Handlers
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.placement import shard_of_group
from rafterd.multiraft.repair.verdict import ALARM, INCOMPLETE, OK, REBUILDING, Verdict

logger: Final = logging.getLogger(f"rafter.{__name__}")

SOON_SECONDS: Final = 600.0
"""The longest wait for the first check after a start, and for the next one after a fault."""


class CheckQuery(AdminMessage, tag="check-asks", forbid_unknown_fields=True):
    """The leader asks a member for the result of the check with this name."""

    group: int
    name: bytes


class CheckAnswer(AdminMessage, tag="check-says", forbid_unknown_fields=True):
    """Answers `CheckQuery`; see `Examiner.answer`."""

    group: int
    name: bytes
    answer: int


class CheckEnd(AdminMessage, tag="check-ends", forbid_unknown_fields=True):
    """The `Verdict` of the leader in `term`. `faulty` is the ID of the replica to rebuild, or 0."""

    group: int
    term: int
    state: str
    detail: str
    faulty: int


class Checker:
    """The integrity checks of one shard, which leads one at a time. On the shard's loop."""

    def __init__(
        self,
        boot: ShardBoot,
        host: KvHost,
        rebuild: Callable[[int, str], None],
        files: FileSystem,
        loop: asyncio.AbstractEventLoop,
    ) -> None:
        self._node = boot.config.node.id
        self._interval_seconds = boot.config.storage.check_interval_seconds
        self._shared = boot.shared
        self._counters = boot.shared.counter_words(boot.shard)
        self._host = host
        self._rebuild = rebuild
        self._loop = loop
        self._examiner = Examiner(StoredFiles(host, files, self._counters), self._spawn, loop.time)
        self._tasks: dict[asyncio.Task[None], None] = {}
        self._is_closed = self._is_working = False
        self._waiting: dict[int, None] = {}
        self._current: GroupCheck | None = None
        self._verdicts: dict[int, Verdict] = {}
        self._alarms: set[int] = set()
        # The groups that are left in this interval, and when the next of them is due.
        self._cycle: list[int] = []
        self._due_seconds = loop.time() + min(self._interval_seconds, SOON_SECONDS)
        self._recheck_seconds: dict[int, float] = {}
        self.handlers: Handlers = {
            CheckQuery: self._on_query,
            CheckAnswer: self._on_answer,
            CheckEnd: self._on_end,
        }

    def mark(self, group: int, name: bytes) -> None:
        """Handle a RAFTER.MARK while it is applied."""
        replica = self._host.engine.replicas.get(group)
        if replica is not None:
            self._examiner.mark(replica, name)

    def housekeep(self) -> None:
        """Start the checks that are due, spread over the interval. Call it once a second."""
        replicas, now_seconds = self._host.engine.replicas, self._loop.time()
        self._examiner.housekeep()
        self._alarms = {group for group in self._alarms if group in replicas}
        self._counters[Counter.INTEGRITY_ALARMS] = len(self._alarms)
        if not self._interval_seconds:
            return
        self._due_seconds = max(self._due_seconds, now_seconds - 1)
        while replicas and self._due_seconds <= now_seconds:
            self._cycle = self._cycle or sorted(replicas)
            self._due_seconds += self._interval_seconds / len(replicas)
            self._request(self._cycle.pop())
        for group, seconds in [*self._recheck_seconds.items()]:
            if seconds <= now_seconds:
                del self._recheck_seconds[group]
                self._request(group)

    def answer(self, group: int, query: list[Any], reply: Callable[[Any], None]) -> None:
        """Reply to RAFTER.CHECK with [state, detail, node]. Raises PayloadError.

        The query is [1] to start a check, or [0] for its result. Besides those of a `Verdict`,
        the state may be "running", or "elsewhere" with the leader if that is known.
        """
        if len(query) != 1:
            raise PayloadError("a check request is malformed")
        if query[0]:
            self._verdicts.pop(group, None)
            self._request(group)
        replica = self._host.engine.replicas.get(group)
        verdict = Verdict("elsewhere", node=0 if replica is None else replica.leader)
        verdict = self._verdicts.get(group, verdict)
        is_running = group in self._waiting or (self._current and self._current.group == group)
        if is_running and group not in self._verdicts:
            verdict = Verdict("running")
        reply([verdict.state.encode(), verdict.detail.encode(), verdict.node])

    def _on_query(self, node: int, _shard: int, query: CheckQuery) -> None:
        replica = self._host.engine.replicas.get(query.group)
        answer = UNKNOWN if replica is None else self._examiner.answer(replica, query.name)
        self._send(node, CheckAnswer(query.group, query.name, answer))

    def _on_answer(self, node: int, _shard: int, said: CheckAnswer) -> None:
        if self._current is not None and self._current.group == said.group:
            self._current.receive(node, said.name, said.answer)

    async def close(self) -> None:
        """Cancel all work."""
        self._is_closed = True
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await asyncio.wait([*self._tasks])

    def _request(self, group: int) -> None:
        replica = self._host.engine.replicas.get(group)
        if replica is not None and replica.is_leader:
            self._waiting[group] = None
            if not self._is_working:
                self._is_working = True
                self._spawn(self._work())

    async def _work(self) -> None:
        while self._waiting:
            group = next(iter(self._waiting))
            del self._waiting[group]
            replica = self._host.engine.replicas.get(group)
            if replica is not None and replica.is_leader:
                await self._check(replica)
        self._is_working = False

    async def _check(self, replica: Replica) -> None:
        group = replica.group
        # A client that starts a check meanwhile removes this, and waits for the next result.
        self._verdicts.setdefault(group, Verdict("running"))
        self._current = GroupCheck(replica, self._host.lanes, partial(self._ask, group))
        verdict = await self._current.run()
        self._current = None
        if group in self._verdicts:
            self._verdicts[group] = verdict
        if verdict.state == INCOMPLETE:
            logger.info(LogEvent("check incomplete", group=group, reason=verdict.detail))
            return
        self._counters[Counter.CHECKS_TOTAL] += 1
        self._counters[Counter.CHECKS_FAILED_TOTAL] += verdict.state != OK
        faulty = replica.id_on(verdict.node) if verdict.node else 0
        end = CheckEnd(group, replica.node.term, verdict.state, verdict.detail, faulty)
        for node in sorted(replica.members, key=lambda node: node == self._node):
            self._send(node, end)

    def _on_end(self, node: int, _shard: int, end: CheckEnd) -> None:
        replica = self._host.engine.replicas.get(end.group)
        if replica is not None and (replica.leader, replica.node.term) == (node, end.term):
            self._conclude(replica, end.state, end.detail, end.faulty)

    def _conclude(self, replica: Replica, state: str, detail: str, faulty: int) -> None:
        group = replica.group
        self._alarms.discard(group)
        if state == OK:
            return
        self._recheck_seconds[group] = self._loop.time() + SOON_SECONDS
        if state == ALARM:
            self._alarms.add(group)
            advice = "nothing is rebuilt without a healthy majority: see docs/guides/integrity.md"
            logger.error(LogEvent("integrity alarm", group=group, error=detail, advice=advice))
        elif state == REBUILDING and faulty == replica.id_on(self._node):
            self._rebuild(group, f"integrity check failed: {detail}")

    def _ask(self, group: int, node: int, name: bytes) -> bool:
        return self._send(node, CheckQuery(group, name))

    def _send(self, node: int, message: CheckQuery | CheckAnswer | CheckEnd) -> bool:
        if node == self._node:
            self.handlers[type(message)](node, 0, message)
            return True
        shards = self._host.registry.shard_count(node)
        if not shards:
            return False
        self._host.engine.schedule()
        return message.post(self._host.exchanger, node, shard_of_group(message.group, shards))

    def _spawn(self, work: Coroutine[None, None, None]) -> None:
        if self._is_closed:
            work.close()
            return
        task = self._loop.create_task(work)
        self._tasks[task] = None
        task.add_done_callback(self._ended)

    def _ended(self, task: asyncio.Task[None]) -> None:
        del self._tasks[task]
        error = None if task.cancelled() else task.exception()
        if error is not None:
            self._host.on_fatal(error)
