"""PUBSUB: asks the other shards for their names and subscribers, and joins the answers.

A query is for the names of a kind that match a pattern, or for the number of subscribers of each
of some names. Names come in pages, since there may be many.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from rafter_core.sessions.completion import deliver
from rafter_core.slices import Slices
from rafter_kv.results import Result
from rafter_kv.server.front_end.in_flight.reply_slot import PENDING, Replies
from rafter_kv.server.front_end.message_hub import MessageHub
from rafter_transport.payload import PayloadError
from rafterd.pubsub.interest import Peer
from rafterd.pubsub.peers import WAIT_SECONDS, Item, Peers
from rafterd.rpc import LOCAL, Answers, RpcTracker, TickTimers

_TOO_MANY: Final = "-BUSY Too many PUBSUB requests in flight; retry later"

Join = Callable[[dict[bytes, int]], Result]


class _Survey:
    """`found` has a name's subscribers, or 1 for each name that was found."""

    def __init__(self, slot: Replies, position: int, join: Join) -> None:
        self.slot = slot
        self.position = position
        self.join = join
        self.found: dict[bytes, int] = {}
        self.names: list[bytes] = []

    def reply(self, _answers: Answers) -> None:
        deliver((self.slot,), (self.position,), (self.join(self.found),))


class Surveys:
    """Runs on the event loop of its shard."""

    def __init__(self, hub: MessageHub, peers: Peers, slices: Slices, timers: TickTimers) -> None:
        self._hub = hub
        self._peers = peers
        self._slices = slices
        self.requests = RpcTracker(_Survey.reply, WAIT_SECONDS, timers.call_later)

    def find_names(
        self,
        peers: Iterable[Peer],
        kind: int,
        pattern: bytes,
        join: Join,
        slot: Replies,
        position: int,
    ) -> Result:
        """Reply with `join` of the matching names in this shard and in `peers`."""
        if self.requests.is_full:
            return _TOO_MANY
        survey = _Survey(slot, position, join)
        number = self._ask(survey, peers, kind, pattern)
        self._slices.begin(
            self._hub.search(
                kind,
                pattern,
                lambda names: survey.found.update(dict.fromkeys(names, 1)),
                lambda: self.requests.answer(number, LOCAL),
            )
        )
        return PENDING

    def count_subscribers(
        self,
        peers: Iterable[Peer],
        kind: int,
        names: list[bytes],
        join: Join,
        slot: Replies,
        position: int,
    ) -> Result:
        """Reply with `join` of the subscriber counts in this shard and in `peers`."""
        if self.requests.is_full:
            return _TOO_MANY
        survey = _Survey(slot, position, join)
        survey.names = list(dict.fromkeys(names))
        number = self._ask(survey, peers, kind, survey.names)
        self._add(survey, self._counts(kind, survey.names))
        self.requests.answer(number, LOCAL)
        return PENDING

    def query(self, peer: Peer, number: int, kind: int, about: object) -> None:
        """Answer a query of another shard. Raises PayloadError."""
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
            raise PayloadError("a PUBSUB request must have a pattern or names")

    def answer(self, peer: Peer, number: int, is_last: bool, values: list[object]) -> None:
        """Handle a page of names, or the counts, from another shard. Raises PayloadError."""
        survey = self.requests.awaiting(number, peer)
        if survey is None:
            return
        if survey.names:
            counts = [value for value in values if type(value) is int]
            if len(counts) != len(survey.names):
                raise PayloadError("a PUBSUB reply must have a count for each name")
            self._add(survey, counts)
        else:
            names = [value for value in values if type(value) is bytes]
            if len(names) != len(values):
                raise PayloadError("names of channels are bytes")
            survey.found.update(dict.fromkeys(names, 1))
        if is_last:
            self.requests.answer(number, peer)

    def _ask(self, survey: _Survey, peers: Iterable[Peer], kind: int, about: object) -> int:
        number, connected = self.requests.next_number(), self._peers.connected
        query = [Item.QUERY, number, kind, about]
        asked = [peer for peer in peers if peer in connected and self._peers.post(peer, query)]
        self.requests.begin(number, [*asked, LOCAL], survey)
        return number

    def _counts(self, kind: int, names: list[bytes]) -> list[int]:
        return [self._hub.subscriptions.subscriber_count(kind, name) for name in names]

    def _add(self, survey: _Survey, counts: list[int]) -> None:
        found = survey.found
        for name, count in zip(survey.names, counts, strict=True):
            found[name] = found.get(name, 0) + count

    def _reply(self, peer: Peer, number: int, is_last: bool, values: object) -> None:
        self._peers.post(peer, [Item.ANSWER, number, int(is_last), values])
