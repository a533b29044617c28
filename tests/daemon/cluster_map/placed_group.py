"""The replicas of one group, each with a node that follows placements."""

from __future__ import annotations

import contextlib
import random
from collections.abc import Callable, Iterable, Sequence

from rafter_core import Config, HardState, Membership, MemoryStorage, RawNode, StepError
from rafterd.cluster_map.layout import Placement
from rafterd.cluster_map.placing import GroupPlacer
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.shared import SharedState
from tests.daemon.engine_bench import Journal

FOUNDING = Membership((1, 2, 3))


def choose_first(_leader: Replica, members: Sequence[int]) -> int:
    return members[0]


class Member:
    """One replica, and what its node does about placements."""

    def __init__(self, own_id: int, founding: Membership) -> None:
        self.storage = MemoryStorage(founding)
        raw = RawNode(Config(node_id=own_id), self.storage, random.Random(own_id))
        self.replica = Replica(
            1, raw, Journal(), HardState(), SharedState(1, 1).group_words(1), lambda *_: None
        )
        self.reports: list[object] = []
        self.placer = GroupPlacer(replicas=self, choose=choose_first, report=self.reports.append)

    def for_each_in(self, groups: Iterable[int], action: Callable[[Replica], None]) -> None:
        if self.replica.group in groups:
            action(self.replica)


class Cluster:
    """The replicas of a group, by their ids in raft. Those in `down` get and send nothing."""

    def __init__(self, *ids: int, founding: Membership = FOUNDING) -> None:
        self.members = {own_id: Member(own_id, founding) for own_id in ids}
        self.down: set[int] = set()
        self.lead(founding.voters[0])

    def lead(self, own_id: int) -> None:
        self.members[own_id].replica.node.campaign()
        self.pump()
        assert self.members[own_id].replica.is_leader

    def pump(self) -> None:
        """Deliver messages until there are none."""
        is_busy = True
        while is_busy:
            is_busy = False
            for own_id, member in self.members.items():
                if own_id in self.down or not member.replica.node.has_ready():
                    continue
                is_busy = True
                ready = member.replica.take_ready()
                member.storage.store(ready)
                member.replica.node.storage_done(ready)
                for message in ready.messages + ready.messages_after_sync:
                    if message.to in self.members and message.to not in self.down:
                        with contextlib.suppress(StepError):
                            self.members[message.to].replica.node.step(message)

    def work(self, placement: Placement, rounds: int = 30) -> list[object]:
        """Let all nodes take their steps; return what was reported."""
        for _ in range(rounds):
            for own_id, member in self.members.items():
                if own_id not in self.down:
                    member.placer.poll([placement], ())
                    member.replica.node.tick()
            self.pump()
        reports = [report for member in self.members.values() for report in member.reports]
        for member in self.members.values():
            member.reports.clear()
        return reports

    @property
    def leader(self) -> Replica:
        (found,) = [m.replica for m in self.members.values() if m.replica.is_leader]
        return found
