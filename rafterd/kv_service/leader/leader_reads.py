"""Answers the reads for which the leader of a group has confirmed its leadership."""

from rafter_kv.data.machine.direct_requests import ReadIndex
from rafter_kv.data.machine.machine import KeyValueMachine
from rafterd.kv_service import long_answers
from rafterd.kv_service.leader.read_barrier import WAITING_MAX, ReadBarrier
from rafterd.kv_service.read_index import touch_reported
from rafterd.multiraft.routing.group_service import GroupService
from rafterd.multiraft.routing.requests import ReplyStatus, Request


class LeaderReads:
    """The confirmed reads of one group. Those that it delays are in `barrier.waiting`."""

    def __init__(self, machine: KeyValueMachine) -> None:
        self._machine = machine
        self.barrier = ReadBarrier(machine)

    def answer(
        self, service: GroupService, requests: list[Request], last_writes: list[Request] | None
    ) -> None:
        """Evaluate reads, long ones incrementally, or delay them: see `ReadBarrier.admit`."""
        rest: list[Request] = []
        for request in requests:
            step = request.step
            if step is not None and isinstance(step, ReadIndex):
                self._answer_index(service, request, step)
            elif rest or not self._try_read(service, request):
                rest.append(request)
        long_answers.read(service, self._machine, self.barrier.admit(rest, last_writes))
        if len(self.barrier.waiting) > WAITING_MAX:
            self.refuse_all(service)

    def _answer_index(self, service: GroupService, request: Request, step: ReadIndex) -> None:
        touch_reported(self._machine.databases, step.used)
        service.answer(
            request, ReplyStatus.DONE, [[service.replica.node.commit, request.admitted_ms]]
        )

    def _try_read(self, service: GroupService, request: Request) -> bool:
        """Try to answer a read whose keys the barrier would otherwise look up first."""
        if (
            not self.barrier.is_due(request)
            or service.replica.slow_reads
            or self._machine.is_late()
        ):
            return False
        service.count_keys()
        results = self.barrier.try_read(request)
        if results:
            request.times = self._machine.read_times
            long_answers.limit_results(request, results, 0)
            service.answer(request, ReplyStatus.DONE, results)
        return bool(results)

    def refuse_all(self, service: GroupService) -> None:
        """Have the routers retry the delayed reads."""
        for request in self.barrier.take():
            service.answer(request, ReplyStatus.NOT_LEADER)
