"""Sends the outboxes of change feeds to the groups of their streams, and ends expired feeds."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Final

import msgspec

from rafter_kv.data.commands.feeds import CONFIRM, DELIVER, DROP
from rafter_kv.data.machine.steps import TOGETHER
from rafter_kv.data.state.databases import with_database
from rafter_kv.data.state.feed_set import Feed, in_pages
from rafter_kv.results import Result
from rafter_kv.server.front_end.in_flight.reply_slot import Answers
from rafter_kv.server.front_end.in_flight.transaction import Step, Transaction
from rafter_kv.server.front_end.in_flight.transaction_lanes import StepResults, TransactionLanes
from rafter_kv.slots import slot_of
from rafterd.kv_service.leader.kv_group import KvService
from rafterd.kv_service.router.lanes import NO_CLIENT
from rafterd.kv_service.router.rerouter import Rerouter

DELIVERY_BYTES: Final = 4 << 20


class _Progress:
    """The delivery state of one outbox. Losing it only causes duplicates, which are dropped."""

    def __init__(self) -> None:
        self.delivered: dict[int, int] = {}
        self.in_flight: set[bytes] = set()
        self.is_refused = False


class FeedDelivery:
    """Serves the groups that one shard leads, on its loop."""

    def __init__(
        self, lanes: TransactionLanes, rerouter: Rerouter, services: Mapping[int, KvService]
    ) -> None:
        self._lanes = lanes
        self._rerouter = rerouter
        self._services = services
        self._progress: dict[tuple[int, int], _Progress] = {}
        self._dropping: set[int] = set()

    def poll(self, group: int) -> None:
        """Send the pending changes in a group's outboxes. Call it after each entry."""
        service = self._services.get(group)
        if service is None or not service.is_settled:
            return
        for feed in service.machine.databases.feeds.feeds:
            if feed.outbox and not feed.is_home:
                progress = self._progress.setdefault((group, feed.token), _Progress())
                if not progress.is_refused:
                    self._advance(group, feed, progress)

    def tick(self) -> None:
        """Retry failed deliveries."""
        groups = sorted({group for group, _ in self._progress})
        self._progress = {key: each for key, each in self._progress.items() if each.in_flight}
        for progress in self._progress.values():
            progress.is_refused = False
        for group in groups:
            self.poll(group)

    def housekeep(self) -> None:
        """Drop the feeds whose TTL has passed. Call it once a second."""
        for service in [*self._services.values()]:
            for feed in service.machine.databases.feeds.feeds if service.is_settled else ():
                ttl_ms = 1000 * feed.definition.ttl_seconds
                if feed.is_home and 0 < ttl_ms < service.now_ms() - feed.renewed_ms:
                    self._drop(feed)

    def _drop(self, feed: Feed) -> None:
        coordinator = self._rerouter.coordinator
        if coordinator is not None and feed.token not in self._dropping:
            self._dropping.add(feed.token)
            result = Answers(NO_CLIENT, 1, lambda _: self._dropping.discard(feed.token))
            step = Step(feed.database, [DROP, feed.stream, b"%d" % feed.token], result, 0)
            coordinator.submit(Transaction(NO_CLIENT, [step]))

    def _advance(self, group: int, feed: Feed, progress: _Progress) -> None:
        delivered, send = progress.delivered, partial(self._send, group, feed, progress)
        origin, number = feed.outbox[0][:2]
        if CONFIRM not in progress.in_flight and number <= delivered.get(origin, 0):
            numbers = [b"%d" % each for pair in delivered.items() for each in pair]
            send(group, CONFIRM, numbers, {})
        if DELIVER not in progress.in_flight:
            unsent = filter(lambda each: each[1] > delivered.get(each[0], 0), feed.outbox)
            if page := next(in_pages(unsent, DELIVERY_BYTES), None):
                home = self._rerouter.table.group_by_slot[slot_of(feed.stream)]
                last = {change[0]: change[1] for change in page}
                send(home, DELIVER, [msgspec.msgpack.encode(page)], last)

    def _send(
        self,
        group: int,
        feed: Feed,
        progress: _Progress,
        target: int,
        name: bytes,
        arguments: list[bytes],
        delivered: dict[int, int],
    ) -> None:
        lane = self._lanes.take()
        if not lane:
            return

        def ended(_target: int, results: list[Result]) -> None:
            self._lanes.give_back(lane)
            progress.in_flight.remove(name)
            if results[-1] == 1:
                progress.delivered.update(delivered)
                self.poll(group)
            else:
                progress.is_refused = True

        progress.in_flight.add(name)
        command = with_database(feed.database, [name, feed.stream, b"%d" % feed.token, *arguments])
        results = StepResults(NO_CLIENT, target, 2, ended)
        self._lanes.submit(lane, target, [[TOGETHER], command], results)
