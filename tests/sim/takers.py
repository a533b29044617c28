"""Clients that block on queues and sometimes disconnect.

The history checks that each value is delivered once. After the faults, no client may wait at a
non-empty queue, and clients must be served in order of arrival.
"""

from __future__ import annotations

from collections.abc import Callable

from rafterd.testing.world import World
from tests.sim.clients import SimClient
from tests.sim.intents import Intent
from tests.sim.workload import Workload

PAUSE_SECONDS = (0.02, 0.4)
LEAVING_CHANCE = 0.03
WAITS_SECONDS = (0.0, 0.0, 0.05, 0.5)
"""What a client may say that it waits; 0 is for ever."""
PARTS_MAX = 3
FEED_SECONDS = 10.0
GAP_SECONDS = 0.2
"""Between two that come to wait: more than a message takes, so that the order is plain."""


class Takers:
    """The waiting clients of one run."""

    def __init__(self, world: World, workload: Workload, clients: list[SimClient]) -> None:
        self.clients = clients
        self._world = world
        self._workload = workload
        self._is_over = False
        self._waits: dict[SimClient, list[bytes]] = {}
        """The tags of the pools that each waits at."""
        for client in clients:
            self._rest(client)

    def _rest(self, client: SimClient) -> None:
        self._world.after(self._world.between(*PAUSE_SECONDS), self._work, client)

    def _work(self, client: SimClient) -> None:
        """Wait for something, or leave without it."""
        if self._is_over:
            return
        draw = self._world.draw
        if client.is_idle:
            tags = self._workload.tags
            self._waits[client] = chosen = draw.sample(tags, min(PARTS_MAX, len(tags)))
            client.ask([self._workload.wait(0, chosen, draw.choice(WAITS_SECONDS))])
        elif self._world.chance(LEAVING_CHANCE):
            client.move_on()
        self._rest(client)

    def stop(self) -> None:
        """Begin no further waits."""
        self._is_over = True

    def finish(self, tags: list[bytes], feeder: SimClient) -> None:
        """Put as many values as there are clients into the pools of `tags`: all must be served.

        The clients must have been stopped.
        """
        puts = [self._workload.put(tag, 0) for tag in tags for _ in self.clients]
        self._feed(feeder, puts)
        waiting = [each for each in self.clients if set(self._waits.get(each, ())) & set(tags)]
        self._world.wait(FEED_SECONDS, lambda: all(client.is_idle for client in waiting))
        if not all(client.is_idle for client in waiting):
            self._world.violated("a client waits for a key that has elements")

    def judge_order(
        self,
        tag: bytes,
        feeder: SimClient,
        leader: Callable[[], object],
        count_waiting: Callable[[bytes], int],
    ) -> None:
        """Let all wait for one key, one after the other, and see that they are served in order.

        After a lost link, a leader may learn of a waiter late. So the key stays empty until
        `count_waiting` shows all of them. The check is skipped if the leader changes, or a client's
        node leaves the cluster.
        """
        name = self._workload.pool_key(tag) + b" of turns"
        before = leader()
        for place, client in enumerate(self.clients):
            self._world.wait(FEED_SECONDS, lambda client=client: client.is_ready)  # type: ignore[misc]  # mypy infers no lambda with defaults
            client.ask([Intent(f"turn {place}", None, (), (b"BLPOP", name, b"0"))])
            self._world.run_until(self._world.now + GAP_SECONDS)
        self._world.wait(FEED_SECONDS, lambda: count_waiting(name) == len(self.clients))
        is_judged = not any(client.is_idle for client in self.clients)
        if is_judged and leader() == before and count_waiting(name) != len(self.clients):
            self._world.violated("the leader does not hear of all clients that wait")
        served: list[int] = []
        for turn in range(len(self.clients)):
            self._feed(feeder, [Intent(f"feed {turn}", None, (), (b"RPUSH", name, b"%d" % turn))])
            self._world.wait(FEED_SECONDS, lambda turn=turn: len(self._served()) > turn)  # type: ignore[misc]
            served += [place for place in self._served() if place not in served]
        if is_judged and leader() == before and served != sorted(served):
            self._world.violated(f"clients that wait were served in the order {served}")

    def _served(self) -> list[int]:
        return [
            place
            for place, client in enumerate(self.clients)
            if f"turn {place}" in client.succeeded
        ]

    def _feed(self, feeder: SimClient, intents: list[Intent]) -> None:
        """Have commands executed, each once at least. A pool never gets the same value twice."""
        left = intents

        def is_done() -> bool:
            nonlocal left
            if not feeder.is_idle:
                return False
            is_again = left is not intents
            left = [
                self._workload.put(each.arguments[0], 0) if is_again and each.kind else each
                for each in left
                if each.command not in feeder.answered
            ]
            feeder.ask(left)
            return not left

        self._world.wait(FEED_SECONDS, is_done)
