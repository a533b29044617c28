"""How the leader of a group answers: it evaluates reads, and sends what is long in pieces.

`GroupService` adds when that is done.
"""

from collections.abc import Generator
from typing import Any, Final

from mypy_extensions import mypyc_attr

from rafter_core.entries import new_tuple
from rafter_core.slices import STEPS_PER_SLICE, Work, slice_end
from rafter_kv.machine.served_machine import ServedMachine
from rafter_kv.machine.wall_times import with_times_of_day
from rafter_kv.results import PORTION, LongCommand, Portions
from rafter_kv.state.sessions import BatchStatus
from rafterd.library.counters import Counter
from rafterd.library.engine.replica import Replica, ReplicaListener
from rafterd.library.routing.clock import Clock
from rafterd.library.routing.group_time import GroupTime
from rafterd.library.routing.requests import Reply, ReplyStatus, ReplyWriter, Request

READ_ARGUMENTS_MAX = 8192
"""Batches of reads with more arguments in sum are evaluated in slices."""
SLICES_PER_SIGN: Final = 256
"""Slices of what takes long between two signs for those who wait for it: a tenth of a second."""

_STATUS_OF_OUTCOME: Final = {
    BatchStatus.RUN: ReplyStatus.DONE,
    BatchStatus.DUPLICATE: ReplyStatus.DUPLICATE,
    BatchStatus.GAP: ReplyStatus.GAP,
    BatchStatus.EXPIRED: ReplyStatus.EXPIRED,
    BatchStatus.REFUSED: ReplyStatus.REFUSED,
}


@mypyc_attr(allow_interpreted_subclasses=True)
class GroupAnswers(ReplicaListener):
    """Brings the results of one replica's state machine to the routers that asked."""

    __slots__ = ("_counters", "_machine", "_replica", "_replies", "time")

    def __init__(
        self,
        replica: Replica,
        machine: ServedMachine,
        clock: Clock,
        counters: memoryview,
        replies: ReplyWriter,
    ) -> None:
        self._replica = replica
        self._machine = machine
        self.time = GroupTime(clock)
        self._counters = counters
        self._replies = replies

    def read(self, requests: list[Request]) -> None:
        """Evaluate reads in the present state; the caller has proved that it is new enough.

        The first read that takes long and all behind it are evaluated in slices; until then no
        entry is applied.
        """
        machine, replica = self._machine, self._replica
        if replica.slow_reads:
            replica.add_slow_read(self._read_in_slices(requests))
            return
        now_ms = self.now_ms()
        for position, request in enumerate(requests):
            commands = request.batch.commands
            is_long = len(commands) > 1 and sum(map(len, commands)) > READ_ARGUMENTS_MAX
            if is_long or (position and machine.is_late()):
                replica.add_slow_read(self._read_in_slices(requests[position:]))
                return
            results = machine.look_up_some(commands, now_ms)
            count = len(results)
            if self._take_long_results() or count < len(commands):
                is_last = count == len(commands)
                replica.add_slow_read(self.answer_portions(request, results, 0, is_last))
                replica.add_slow_read(self._read_rest(request, count, now_ms))
                replica.add_slow_read(self._read_in_slices(requests[position + 1 :]))
                return
            self.answer(request, ReplyStatus.DONE, results)
        self.count_keys()

    def _read_in_slices(self, requests: list[Request]) -> Work:
        for request in requests:
            yield from self._read_rest(request, 0, self.now_ms())
            self._machine.let_go(request.batch.commands)
        self.count_keys()

    def _read_rest(self, request: Request, begin: int, now_ms: int) -> Work:
        """Evaluate the reads of a batch from a position on, and send a piece for each slice."""
        commands = request.batch.commands
        while begin < len(commands):
            end, steps = slice_end(commands, begin)
            results = self._machine.look_up_some(commands[begin:end], now_ms)
            is_last = begin + len(results) == len(commands)
            if self._take_long_results():
                yield from self.answer_portions(request, results, begin, is_last)
            else:
                self.answer(request, ReplyStatus.DONE, results, begin, is_last)
            begin += len(results)
            yield steps

    # Replies ----------------------------------------------------------------------------------

    def _take_long_results(self) -> bool:
        """Tell whether there are `Portions` among the results that the machine has just given."""
        has_long_results = self._machine.has_long_results
        if has_long_results:
            self._machine.has_long_results = False
        return has_long_results

    def answer_writes(self, requests: list[Request], outcomes: list[Any]) -> None:
        """Answer the requests of an entry that was just applied; long results go in slices."""
        is_long = self._take_long_results()
        for request, outcome in zip(requests, outcomes, strict=True):
            status = _STATUS_OF_OUTCOME[outcome.status]
            if is_long:
                work = self.answer_portions(request, outcome.results, status=status)
                self._replica.add_slow_read(work)
            else:
                self.answer(request, status, outcome.results)

    def answer_portions(
        self,
        request: Request,
        results: list[Any],
        start: int = 0,
        is_last: bool = True,
        status: ReplyStatus = ReplyStatus.DONE,
    ) -> Work:
        """Do as `answer` for results of which some are `Portions`: these go in pieces."""
        done = 0
        for at, found in enumerate(results):
            if not isinstance(found, Portions):
                continue
            if done < at:
                self.answer(request, status, results[done:at], start + done, is_last=False)
            done = at + 1
            result: Any = found
            if isinstance(found, LongCommand):
                result = yield from self.with_signs(found.executed(), [request], start + at)
            if not isinstance(result, Portions):
                self.answer(request, status, [result], start + at, is_last=False)
                continue
            portion = [PORTION, result.mark, 0, []]
            self.answer(request, status, [portion], start + at, is_last=False)
            for position, values in result.pieces_to_send():
                if values:
                    portion = [PORTION, result.mark, position, values]
                    self.answer(request, status, [portion], start + at, is_last=False)
                yield max(STEPS_PER_SLICE, len(values))
            self._machine.let_go_of_source(result)
        self.answer(request, status, results[done:], start + done, is_last)

    def with_signs(
        self, work: Generator[int, None, Any], requests: list[Request], start: int = 0
    ) -> Generator[int, None, Any]:
        """Do what takes long, and return its result. Its routers are sent empty pieces of a reply.

        So they neither give up what is being executed, nor send it again.
        """
        slices = 0
        while True:
            try:
                steps = next(work)
            except StopIteration as end:
                return end.value
            slices += 1
            if slices % SLICES_PER_SIGN == 0:
                for request in requests:
                    self.answer(request, ReplyStatus.DONE, [], start, is_last=False)
            yield steps

    def count_keys(self) -> None:
        """Add the hits and misses of reads, and expired keys, to the shard's counters."""
        hits, misses, expired = self._machine.take_counts()
        if hits:
            self._counters[Counter.KEYSPACE_HITS_TOTAL] += hits
        if misses:
            self._counters[Counter.KEYSPACE_MISSES_TOTAL] += misses
        if expired:
            self._counters[Counter.EXPIRED_KEYS_TOTAL] += expired

    def answer(
        self,
        request: Request,
        status: ReplyStatus,
        results: list[Any] | None = None,
        start: int = 0,
        is_last: bool = True,  # positional on the hot path
    ) -> None:
        """Send the reply of `request`, or a piece of it, to the router that it came from."""
        if self.time.ahead_ms and results:
            commands = request.batch.commands[start : start + len(results)]
            results = with_times_of_day(commands, results, self.time.ahead_ms)
        fields = (
            request.ticket,
            request.attempt,
            status,
            start,
            results if results is not None else [],
            is_last,
            self._replica.leader,
            self._replica.node.term,
            self._machine.packed_table() if request.epoch < self._machine.epoch else b"",
        )
        self._replies.write(request, new_tuple(Reply, fields))

    def keep_alive(self, request: Request) -> None:
        """Tell a router that its request is in progress, so that it neither resends nor fails."""
        self.answer(request, ReplyStatus.DONE, [], 0, is_last=False)

    def now_ms(self) -> int:
        """Return the group's time."""
        return self.time.now_ms(self._machine.stamp_ms)
