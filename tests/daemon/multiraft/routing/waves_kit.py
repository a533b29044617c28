"""Waves with a router and a scheduler that the test controls."""

from __future__ import annotations

from rafterd.multiraft.routing.waves import BatchSender, Waves
from tests.daemon.fakes import FakeScheduler


class FakeRouter(BatchSender):
    """Forms one batch for each group that waits; the test answers them."""

    def __init__(self) -> None:
        self.waiting: list[str] = []
        self.sent: list[list[str]] = []
        super().__init__(100)

    @property
    def has_work(self) -> bool:
        return bool(self.waiting)

    def waiting_count(self) -> int:
        return len(self.waiting)

    def form_batches(self) -> None:
        self.sent.append(self.waiting)
        for group in self.waiting:
            self.newest_ticket += 1
            if group != "finish":
                self.newest_awaited = self.newest_ticket
        self.waiting = []


class Bench:
    def __init__(self, kind: type[Waves] = Waves) -> None:
        self.router = FakeRouter()
        self.now_seconds = 0.0
        self.scheduler = FakeScheduler()
        self.waves = kind(self.router, self.scheduler, lambda: self.now_seconds)

    def round(self, *groups: str) -> list[list[str]]:
        """Run a round for which commands of these groups came; return what was sent so far."""
        self.router.waiting += groups
        self.waves.begin_round()
        self.waves.end_round()
        return self.router.sent
