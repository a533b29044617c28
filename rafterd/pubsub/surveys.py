"""PUBSUB: asks the other shards for their names and subscribers, and joins the answers.

A question is for the names of a kind that match a pattern, or for the number of subscribers of each
of some names. Names come in pages, since there may be many.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from rafter_core.sessions.completion import deliver
from rafter_core.slices import Slices
from rafter_kv.front_end.reply_slot import PENDING, ReplySlot
from rafter_kv.pubsub.local_hub import LocalHub
from rafter_kv.results import Result
from rafter_transport.payload import PayloadError
from rafterd.pubsub.interest import Peer
from rafterd.pubsub.peers import WAIT_SECONDS, Item, Peers

SURVEYS_MAX: Final = 64
"""The number of questions that one shard may wait for; it refuses further ones."""
_TOO_MANY: Final = "-BUSY Too many questions about channels are under way"
_OWN: Final[Peer] = (0, 0)
"""Stands for this shard among those that have yet to answer."""

Join = Callable[[dict[bytes, int]], Result]


class _Survey:
    """`found` has a name's subscribers, or 1 for each name that was found."""

    def __init__(self, slot: ReplySlot, position: int, join: Join, deadline: float) -> None:
        self.slot = slot
        self.position = position
        self.join = join
        self.deadline_seconds = deadline
        self.found: dict[bytes, int] = {}
        self.names: list[bytes] = []
        self.waiting: set[Peer] = {_OWN}


class Surveys:
    """Runs on the event loop of its shard."""

    def __init__(
        self, hub: LocalHub, peers: Peers, slices: Slices, now_seconds: Callable[[], float]
    ) -> None:
        self._hub = hub
        self._peers = peers
        self._slices = slices
        self._now_seconds = now_seconds
        self._surveys: dict[int, _Survey] = {}
        self._number = 0

    def find_names(
        self,
        peers: Iterable[Peer],
        kind: int,
        pattern: bytes,
        join: Join,
        slot: ReplySlot,
        position: int,
    ) -> Result:
        """Answer what `join` makes of the names that match in this shard and in `peers`."""
        survey = self._begin(slot, position, join)
        if survey is None:
            return _TOO_MANY
        number = self._number
        self._ask(survey, peers, [Item.QUESTION, number, kind, pattern])
        self._slices.begin(
            self._hub.search(
                kind,
                pattern,
                lambda names: survey.found.update(dict.fromkeys(names, 1)),
                lambda: self._answered(number, _OWN),
            )
        )
        return PENDING

    def count_subscribers(
        self,
        peers: Iterable[Peer],
        kind: int,
        names: list[bytes],
        join: Join,
        slot: ReplySlot,
        position: int,
    ) -> Result:
        """Answer what `join` makes of the subscribers in this shard and in `peers`."""
        survey = self._begin(slot, position, join)
        if survey is None:
            return _TOO_MANY
        number = self._number
        survey.names = list(dict.fromkeys(names))
        self._ask(survey, peers, [Item.QUESTION, number, kind, survey.names])
        self._add(survey, self._counts(kind, survey.names))
        self._answered(number, _OWN)
        return PENDING

    def question(self, peer: Peer, number: int, kind: int, about: object) -> None:
        """Answer a question of another shard. Raises PayloadError."""
        if type(about) is bytes:
            work = self._hub.search(
                kind,
                about,
                lambda names: self._reply(peer, number, False, names),
                lambda: self._reply(peer, number, True, []),
            )
            self._slices.begin(work)
        elif type(about) is list and all(type(name) is bytes for name in about):
            self._reply(peer, number, True, self._counts(kind, about))
        else:
            raise PayloadError("a question about channels has a pattern or names")

    def answer(self, peer: Peer, number: int, is_last: bool, values: list[object]) -> None:
        """Take a page of names, or the counts, from another shard. Raises PayloadError."""
        survey = self._surveys.get(number)
        if survey is None or peer not in survey.waiting:
            return
        if survey.names:
            counts = [value for value in values if type(value) is int]
            if len(counts) != len(survey.names):
                raise PayloadError("an answer about channels has a number for each name")
            self._add(survey, counts)
        else:
            names = [value for value in values if type(value) is bytes]
            if len(names) != len(values):
                raise PayloadError("names of channels are bytes")
            survey.found.update(dict.fromkeys(names, 1))
        if is_last:
            self._answered(number, peer)

    def link_lost(self, peer: Peer) -> None:
        """Do not wait for a shard whose link broke."""
        for number in [*self._surveys]:
            self._answered(number, peer)

    def tick(self) -> None:
        """Answer with what is known when the others take too long."""
        now_seconds = self._now_seconds()
        for number, survey in [*self._surveys.items()]:
            if survey.deadline_seconds <= now_seconds and _OWN not in survey.waiting:
                self._finish(number)

    def _begin(self, slot: ReplySlot, position: int, join: Join) -> _Survey | None:
        if len(self._surveys) >= SURVEYS_MAX:
            return None
        self._number += 1
        survey = _Survey(slot, position, join, self._now_seconds() + WAIT_SECONDS)
        self._surveys[self._number] = survey
        return survey

    def _ask(self, survey: _Survey, peers: Iterable[Peer], question: list[object]) -> None:
        connected = self._peers.connected
        survey.waiting.update(
            peer for peer in peers if peer in connected and self._peers.post(peer, question)
        )

    def _counts(self, kind: int, names: list[bytes]) -> list[int]:
        return [self._hub.subscriptions.subscriber_count(kind, name) for name in names]

    def _add(self, survey: _Survey, counts: list[int]) -> None:
        found = survey.found
        for name, count in zip(survey.names, counts, strict=True):
            found[name] = found.get(name, 0) + count

    def _reply(self, peer: Peer, number: int, is_last: bool, values: object) -> None:
        self._peers.post(peer, [Item.ANSWER, number, int(is_last), values])

    def _answered(self, number: int, peer: Peer) -> None:
        survey = self._surveys.get(number)
        if survey is not None and peer in survey.waiting:
            survey.waiting.discard(peer)
            if not survey.waiting:
                self._finish(number)

    def _finish(self, number: int) -> None:
        survey = self._surveys.pop(number)
        deliver((survey.slot,), (survey.position,), (survey.join(survey.found),))
