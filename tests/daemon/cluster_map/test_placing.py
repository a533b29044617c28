"""A group moves to another node: real replicas of raft, and a map of the test."""

from __future__ import annotations

import contextlib
import random
from collections.abc import Callable, Iterable

import pytest

from rafter_core import Config, HardState, Membership, MemoryStorage, RawNode, StepError
from rafterd.cluster_map.layout import GroupSettled, Placement
from rafterd.cluster_map.placing import GroupPlacer
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.placement import node_of, replica_id
from rafterd.multiraft.shared import SharedState
from tests.daemon.engine_bench import Journal

FOUNDING = Membership((1, 2, 3))
NEW = replica_id(4, 9)


class Member:
    """One replica, and what its node does about placements."""

    def __init__(self, own_id: int, founding: Membership) -> None:
        self.storage = MemoryStorage(founding)
        raw = RawNode(Config(node_id=own_id), self.storage, random.Random(own_id))
        self.replica = Replica(
            1, raw, Journal(), HardState(), SharedState(1, 1).group_words(1), lambda *_: None
        )
        self.reports: list[object] = []
        self.placer = GroupPlacer(
            replicas=self, hand_over=self._hand_over, report=self.reports.append
        )

    def _hand_over(self, replica: Replica, node: int) -> None:
        replica.node.transfer_leadership(replica.id_on(node))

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


def test_a_replica_moves_and_that_is_reported_until_the_map_shows_it() -> None:
    cluster = Cluster(1, 2, 3, NEW)
    placement = Placement(1, 9, [1, 2, NEW], [3], is_settled=False)
    reports = cluster.work(placement)
    assert {*reports} == {GroupSettled(1, 9)}
    assert len(reports) > 1
    assert cluster.leader.node.membership == Membership((1, 2, NEW))
    assert (cluster.leader.members, cluster.leader.id_on(4)) == ((1, 2, 4), NEW)


def test_a_leader_that_leaves_hands_the_group_over_first() -> None:
    cluster = Cluster(1, 2, 3, NEW)
    assert cluster.work(Placement(1, 9, [2, 3, NEW], [1], is_settled=False))
    assert cluster.leader.leader in (2, 3, 4)
    assert cluster.leader.node.membership == Membership((2, 3, NEW))


def test_the_only_replica_leaves_when_the_next_one_has_everything() -> None:
    alone = Membership((1,))
    cluster = Cluster(1, NEW, founding=alone)
    cluster.leader.node.propose(b"data")
    cluster.pump()
    assert cluster.work(Placement(1, 9, [NEW], [1], is_settled=False))
    assert cluster.leader.leader == 4
    assert cluster.leader.node.membership == Membership((NEW,))
    machine = cluster.leader.machine
    assert isinstance(machine, Journal)
    assert b"data" in [update.payload for update in machine.updates]


def test_a_replica_that_is_down_does_not_replace_one_that_works() -> None:
    cluster = Cluster(1, 2, 3, NEW)
    cluster.down.add(NEW)
    assert not cluster.work(Placement(1, 9, [1, 2, NEW], [3], is_settled=False))
    assert cluster.leader.node.membership == Membership((1, 2, 3), learners=(NEW,))
    cluster.down.clear()
    assert cluster.work(Placement(1, 9, [1, 2, NEW], [3], is_settled=False))


def test_a_group_never_has_fewer_voters_than_before_and_after_a_move() -> None:
    cluster = Cluster(1, 2, 3, NEW)
    placement = Placement(1, 9, [1, 2, NEW], [3], is_settled=False)
    for _ in range(30):
        cluster.work(placement, rounds=1)
        assert len(cluster.leader.node.membership.voters) == 3
    assert cluster.leader.node.membership == Membership((1, 2, NEW))


def test_more_and_fewer_replicas_are_moves_as_well() -> None:
    cluster = Cluster(1, 2, 3, NEW)
    assert cluster.work(Placement(1, 9, [1, 2, 3, NEW], [], is_settled=False))
    assert cluster.leader.node.membership == Membership((1, 2, 3, NEW))
    assert cluster.work(Placement(1, 10, [1], [2, 3, NEW], is_settled=False))
    assert cluster.leader.node.membership == Membership((1,))


def test_a_leader_that_was_deposed_does_not_report_a_move_that_it_did_not_see() -> None:
    """Its old members may be those that are wanted now, while another move was in between."""
    cluster = Cluster(1, 2, 3)
    cluster.down |= {2, 3}
    as_before = Placement(1, 12, [1, 2, 3], [NEW], is_settled=False)
    assert not cluster.work(as_before, rounds=5)
    cluster.down.clear()
    assert cluster.work(as_before)


def test_groups_stay_while_a_node_is_replaced() -> None:
    cluster = Cluster(1, 2, 3)
    placement = Placement(1, 9, [1, 2], [3], is_settled=False)
    cluster.members[1].placer.poll([placement], {1})
    cluster.pump()
    assert cluster.leader.node.membership == FOUNDING


@pytest.mark.parametrize("replica", [NEW, 3])
def test_the_node_of_a_replica_is_in_its_id(replica: int) -> None:
    assert node_of(replica) == (4 if replica == NEW else 3)
