"""Gathers reports from all shards on request, over the ADMIN channel.

The asking side decides when rounds happen. A shard that serves commands without being asked tells
the leader of the system group so. An idle cluster therefore needs no messages.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final

import msgspec

from rafterd.multiraft.admin import AdminMessage, Handlers
from rafterd.multiraft.engine.raft_sender import PeerLinks
from rafterd.multiraft.placement import SYSTEM_GROUP
from rafterd.multiraft.shared import SharedState
from rafterd.split_policy.meter import Meter
from rafterd.split_policy.reports import Figures, History, Place, Question, Report

ROUND_SECONDS_MAX: Final = 1.0
"""After this time a round ends without the shards that have not answered."""
USES_PER_ROUND: Final = 4096
USES_PER_REPORT_MAX: Final = 128


class SurveyQuestion(AdminMessage, tag="sharding-question"):
    """A packed `Question`."""

    round: int
    packed: bytes


class SurveyReport(SurveyQuestion, tag="sharding-report"):
    """The packed `Report` that answers it."""


class Busy(AdminMessage, tag="sharding-busy"):
    """The sender serves commands, and has not been asked lately."""

    unused: int


@dataclass(eq=False, repr=False, kw_only=True)
class Survey:
    """Both sides of the exchange for one shard. `shards` returns the shard count of each node."""

    place: Place
    meter: Meter
    shared: SharedState
    links: PeerLinks
    shards: Callable[[], Mapping[int, int]]
    schedule: Callable[[], None]
    now_seconds: Callable[[], float]
    period_seconds: float

    def __post_init__(self) -> None:
        self.busy_seconds = -math.inf
        """When a shard was last known to serve commands."""
        self._unasked_seconds = 0.0
        self._round = 0
        self._ends_seconds = 0.0
        self._question = Question(1, History())
        self._asked: Mapping[int, int] = {}
        self._unsent: list[Place] = []
        self._reports: dict[Place, Report] = {}
        self.handlers: Handlers = {
            SurveyQuestion: self._on_question,
            SurveyReport: self._on_report,
            Busy: self._on_busy,
        }

    def begin(self, history: History) -> None:
        """Begin a round. Reports for earlier rounds are ignored from now on."""
        self._round += 1
        self._ends_seconds = self.now_seconds() + ROUND_SECONDS_MAX
        self._asked, self._reports = self.shards(), {}
        self._unsent = [(node, at) for node, count in self._asked.items() for at in range(count)]
        uses_max = math.ceil(USES_PER_ROUND / max(1, len(self._unsent)))
        self._question = Question(min(uses_max, USES_PER_REPORT_MAX), history)
        self._ask()

    def result(self) -> Figures | None:
        """Return the figures of the round, or None while it lasts."""
        is_complete = len(self._reports) == sum(self._asked.values())
        if is_complete or self.now_seconds() >= self._ends_seconds:
            return Figures(self._reports, self._asked)
        self._ask()
        return None

    def _ask(self) -> None:
        """Retry unsent queries: the first attempt may only have dialed a shard."""
        question = SurveyQuestion(self._round, msgspec.msgpack.encode(self._question))
        self._unsent = [place for place in self._unsent if not self._send(place, question)]

    def broadcast(self, message: AdminMessage) -> None:
        """Send a message once to every shard. This one needs an entry in `handlers` for it."""
        for node, count in self.shards().items():
            for shard in range(count):
                self._send((node, shard), message)

    def housekeep(self) -> None:
        """Discard unrequested samples. Call it once a second."""
        self.meter.publish_disk_space()
        self.meter.publish_lasting_bytes()
        if self.now_seconds() >= self._unasked_seconds:
            self._unasked_seconds = self.now_seconds() + self.period_seconds
            leader, _ = self.shared.route(SYSTEM_GROUP)
            is_busy = bool(self.meter.take_uses())
            if is_busy and leader:
                self._send((leader, 0), Busy(0))

    def _on_busy(self, _node: int, _shard: int, _message: Busy) -> None:
        self.busy_seconds = self.now_seconds()

    def _on_question(self, node: int, shard: int, message: SurveyQuestion) -> None:
        report = self.meter.report(message.decode(message.packed, Question))
        self._unasked_seconds = self.now_seconds() + 2 * self.period_seconds + 2
        self._send((node, shard), SurveyReport(message.round, msgspec.msgpack.encode(report)))

    def _on_report(self, node: int, shard: int, message: SurveyReport) -> None:
        report = message.decode(message.packed, Report)
        if message.round == self._round and shard < self._asked.get(node, 0):
            self._reports[node, shard] = report
        if report.uses:
            self.busy_seconds = self.now_seconds()

    def _send(self, place: Place, message: AdminMessage) -> bool:
        if place == self.place:
            self.handlers[type(message)](*place, message)
            return True
        self.schedule()
        return message.post(self.links, *place)
