"""Refuses administrative commands that may cost a quorum, unless they are forced."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

from rafter_core.sessions.completion import deliver
from rafter_kv.replica_placement.quorum_risks import Redundancy
from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot
from rafterd.cluster_map.node_requests import NodeRequests, number_in
from rafterd.cluster_map.requests import REQUESTS_MAX, TOO_MANY, MapRequests
from rafterd.serving.status.node_status import StatusGatherer

Risk = Callable[[Redundancy, int], str]

_RISKS: Final[dict[str, Risk]] = {
    "drain": partial(Redundancy.leave_risk, is_removed=False),
    "remove": partial(Redundancy.leave_risk, is_removed=True),
    "replication": Redundancy.replication_risk,
}
_ADVICE: Final = (
    "nothing was executed. Start the nodes that are down and wait for repairs, or add FORCE "
    "(rafter-cli: --force). If a majority is lost for good, use `rafterd recover`"
)


class _Request(NamedTuple):
    risk: Risk | None
    number: int
    send: Callable[[ReplySlot, int], None]
    slot: ReplySlot
    position: int


class QuorumGuard:
    """Passes on RAFTER.REPLACE and RAFTER.NODE in order, once the nodes have reported."""

    def __init__(self, status: StatusGatherer, requests: MapRequests, nodes: NodeRequests) -> None:
        self._status = status
        self._requests = requests
        self._nodes = nodes
        self._waiting: list[_Request] = []

    def replace(
        self, node: int, incarnation: int | None, is_forced: bool, slot: ReplySlot, position: int
    ) -> None:
        risk = None if is_forced else Redundancy.replace_risk
        send = partial(self._requests.replace, node, incarnation)
        self._submit(_Request(risk, node, send, slot, position))

    def change(
        self, action: str, argument: str, is_forced: bool, slot: ReplySlot, position: int
    ) -> None:
        number = number_in(argument)
        risk = _RISKS.get(action) if number and not is_forced else None
        send = partial(self._nodes.request, action, argument)
        self._submit(_Request(risk, number, send, slot, position))

    def _submit(self, request: _Request) -> None:
        if request.risk is None and not self._waiting:
            request.send(request.slot, request.position)
        elif len(self._waiting) >= REQUESTS_MAX:
            deliver((request.slot,), (request.position,), (TOO_MANY,))
        else:
            self._waiting.append(request)
            if len(self._waiting) == 1:
                self._status.request_redundancy(self._judge)

    def _judge(self, redundancy: Redundancy | None) -> None:
        waiting, self._waiting = self._waiting, []
        for risk, number, send, slot, position in waiting:
            if risk and redundancy and (reason := risk(redundancy, number)):
                deliver((slot,), (position,), (f"-NOQUORUM {reason}; {_ADVICE}",))
            else:
                send(slot, position)
