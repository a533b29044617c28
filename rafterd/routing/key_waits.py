"""The commands of this shard's clients that wait for keys, and the calls from their leaders.

Items of the channel WAITING, to the leader's shard and back:

- `[BEGIN, group, number, milliseconds waited, database, kind, [key, …], [seen, …]]`;
- `[END, group, number]`, or `[END, 0, 0]` for all waiters of the shard that sends it;
- `[ANSWER, group, number, state]`: the waiter may try now, is in line, or this is not the leader.
  `[ANSWER, 0, 0, …]` asks for all waiters of the shard again.

What is lost is made good by a later word: a shard tells the leader of its waiters again after a
change of the leader or a break of the link, and the leader then looks at the keys.
"""

from collections import deque
from collections.abc import Callable
from enum import IntEnum
from typing import Any, Final

from rafter_kv.front_end.key_waiter import AwaitedKeys, KeyWaiter, KeyWaits
from rafter_transport.payload import Channel, PayloadError
from rafterd.engine.raft_sender import PeerLinks, ShardCounts
from rafterd.placement import shard_of_group
from rafterd.routing.group_service import GroupService
from rafterd.shared import SharedState

BEGIN, END, ANSWER = 0, 1, 2
_KEYS_MAX: Final = 1 << 20
REPLANS_MAX: Final = 512
"""Waiters that follow a new slot table at once, and then with each tick."""
HURRY_SECONDS: Final = 0.5
"""How long a group without a leader keeps a command from its keys in other groups."""


class Answer(IntEnum):
    """What a leader says to a waiter."""

    QUEUED = 0
    CALLED = 1
    NOT_LEADER = 2


class ClientKeyWaits(KeyWaits):
    """Implements `KeyWaits` for one shard. On its loop only."""

    def __init__(
        self,
        *,
        node: int,
        shard: int,
        shared: SharedState,
        services: dict[int, GroupService],
        links: PeerLinks,
        shard_counts: ShardCounts,
        now_seconds: Callable[[], float],
        schedule: Callable[[], None],
    ) -> None:
        self._node = node
        self._shard = shard
        self._shared = shared
        self._services = services
        self._links = links
        self._shard_counts = shard_counts
        self._now_seconds = now_seconds
        self._schedule = schedule
        self._number = 0
        self._waiters: dict[int, KeyWaiter] = {}
        self._outdated: list[int] = []  # waiters that have yet to see the current slot table
        # By group: the numbers of those who wait there, each with the leader and the term that it
        # was told to, None while it is to be told.
        self._groups: dict[int, dict[int, tuple[int, int] | None]] = {}
        # Those with keys in several groups, and when they are to hurry.
        self._patient: deque[tuple[float, int]] = deque()
        # Shards that know this channel, even if this node has not learned the feature level yet.
        self._heard: set[tuple[int, int]] = set()

    def __len__(self) -> int:
        return len(self._waiters)

    # For clients ------------------------------------------------------------------------------

    def begin(self, waiter: KeyWaiter, group: int) -> None:
        """See `KeyWaits`."""
        if waiter.number not in self._waiters:
            now_seconds = self._now_seconds()
            if not waiter.number:
                waiter.began_seconds = now_seconds
            self._number += 1  # so late answers to an earlier registration are ignored
            waiter.number = self._number
            self._waiters[waiter.number] = waiter
            if len(waiter.places) > 1:
                self._patient.append((now_seconds + HURRY_SECONDS, waiter.number))
        self._groups.setdefault(group, {})[waiter.number] = None
        self._tell(group, waiter.number)

    def end(self, waiter: KeyWaiter) -> None:
        """See `KeyWaits`."""
        number = waiter.number
        if self._waiters.pop(number, None) is None:
            return
        for group in waiter.places:
            waiting = self._groups.get(group, {})
            if number not in waiting:
                continue
            # A waiter that is to be told again may be known to the leader all the same.
            leader, _ = waiting.pop(number) or self._shared.newest_route(group)
            if not waiting:
                self._groups.pop(group, None)
            if leader:
                self._post(leader, group, [END, group, number])

    def table_changed(self) -> None:
        """Have the waiters follow their keys, oldest first. Call after replacing the slot table."""
        self._outdated = sorted(self._waiters, key=lambda n: self._waiters[n].began_seconds)
        self._replan_some()

    def _replan_some(self) -> None:
        numbers, self._outdated = self._outdated[:REPLANS_MAX], self._outdated[REPLANS_MAX:]
        for number in numbers:
            if number in self._waiters:
                self._waiters[number].replan()

    def tick(self) -> None:
        """Tell new leaders of those who wait. With each tick of raft."""
        self._replan_some()
        now_seconds = self._now_seconds()
        while self._patient and self._patient[0][0] <= now_seconds:
            patient = self._waiters.get(self._patient.popleft()[1])
            if patient is not None:
                patient.hurry()
        for group, waiting in self._groups.items():
            present = self._shared.newest_route(group)
            for number in [number for number, told in waiting.items() if told != present]:
                self._tell(group, number)

    def link_changed(self, node: int, shard: int, is_up: bool) -> None:
        """Tell the leaders on a shard again: a call may be lost. Forget the shard's own waiters.

        The two ends of a link learn of it at different times, and one perhaps not at all. So the
        shard is asked to forget ours, since an end may be lost, and to tell again of its own.
        """
        knows_channel = self._shared.feature_level or (node, shard) in self._heard
        if is_up and knows_channel and (node, shard) != (self._node, self._shard):
            self._send(node, shard, [END, 0, 0])
            self._send(node, shard, [ANSWER, 0, 0, int(Answer.NOT_LEADER)])
        self._tell_again(node, shard)
        for service in self._services.values():
            service.waiting.end_all_of(node, shard)

    def _tell_again(self, node: int, shard: int) -> None:
        """Have the leaders on a shard be told with the next tick."""
        for group, waiting in self._groups.items():
            for number, told in waiting.items():
                if told is not None and told[0] == node and self._shard_of(node, group) == shard:
                    waiting[number] = None

    def _tell(self, group: int, number: int) -> None:
        """Tell the leader of a group, if it is known and can be reached."""
        leader, term = self._shared.newest_route(group)
        if not leader:
            return
        waiter = self._waiters[number]
        awaited = waiter.places[group]
        waited_ms = int(1000 * (self._now_seconds() - waiter.began_seconds))
        item = [BEGIN, group, number, max(0, waited_ms), *awaited[1:]]
        self._groups[group][number] = leader, term  # before the leader calls, perhaps at once
        if not self._post(leader, group, item):
            self._groups[group][number] = None

    # Between shards ---------------------------------------------------------------------------

    def receive(self, node: int, shard: int, items: list[Any]) -> None:
        """Take items of the channel WAITING. Raises PayloadError."""
        self._heard.add((node, shard))
        for item in items:
            _check(item)
            kind, group, number, *rest = item
            if kind == ANSWER and not number:
                self._tell_again(node, shard)
                continue
            if kind == ANSWER:
                self._take_answer(group, number, rest[0])
                continue
            if kind == END and not number:
                for each in self._services.values():
                    each.waiting.end_all_of(node, shard)
                continue
            service = self._services.get(group)
            if service is None or not service.is_settled:
                if kind == BEGIN:
                    self._send(node, shard, [ANSWER, group, number, int(Answer.NOT_LEADER)])
            elif kind == BEGIN:
                waited_ms, database, name, keys, seen = rest
                began_ms = int(1000 * self._now_seconds()) - waited_ms
                awaited = AwaitedKeys(group, database, name, keys, seen)
                service.waiting.begin((node, shard, number), awaited, began_ms)
            else:
                service.waiting.end((node, shard, number))

    def answer(self, waiter: tuple[int, int, int], group: int, is_called: bool) -> None:
        """Bring the word of a leader in this shard to a waiter."""
        node, shard, number = waiter
        state = Answer.CALLED if is_called else Answer.QUEUED
        self._send(node, shard, [ANSWER, group, number, int(state)])

    def _take_answer(self, group: int, number: int, state: int) -> None:
        waiter = self._waiters.get(number)
        waiting = self._groups.get(group)
        if waiter is None or waiting is None or number not in waiting:
            return
        if state == Answer.CALLED:
            waiter.call(group)
        elif state == Answer.QUEUED:
            waiter.queue(group)
        else:
            waiting[number] = None  # to be told with the next tick

    def _post(self, node: int, group: int, item: list[Any]) -> bool:
        shard = self._shard_of(node, group)
        return shard is not None and self._send(node, shard, item)

    def _shard_of(self, node: int, group: int) -> int | None:
        own = node == self._node
        shards = self._shared.shards if own else self._shard_counts.shard_count(node)
        return None if shards is None else shard_of_group(group, shards)

    def _send(self, node: int, shard: int, item: list[Any]) -> bool:
        if (node, shard) == (self._node, self._shard):
            self.receive(node, shard, [item])
            return True
        is_posted = self._links.post(node, shard, Channel.WAITING, item)
        self._schedule()
        return is_posted


def _check(item: Any) -> None:  # noqa: ANN401 - from the wire
    """Raise PayloadError for what `ClientKeyWaits` would not have sent."""
    if type(item) is not list or len(item) < 3:
        raise PayloadError("an item about a waiter is an array that begins with kind and group")
    fields = {BEGIN: (int, int, int, int, int, str, list, list), END: (int, int, int)}
    expected = fields.get(item[0], (int, int, int, int))
    if len(item) != len(expected) or any(
        type(field) is not kind for field, kind in zip(item, expected, strict=True)
    ):
        raise PayloadError("an item about a waiter has other fields")
    if item[0] == BEGIN:
        keys, seen = item[6:]
        if not 0 < len(keys) <= _KEYS_MAX or len(seen) not in (0, len(keys)):
            raise PayloadError("a waiter names its keys, and for each or none what it has seen")
        if any(type(text) is not bytes for text in (*keys, *seen)):
            raise PayloadError("keys and ids are bytes")
