"""The replacement of a node in a group of three: real replicas, and a map of the test."""

from __future__ import annotations

import contextlib
import random
from collections.abc import Callable, Iterable

import pytest

from rafter_core import Config, HardState, Membership, MemoryStorage, Message, RawNode, StepError
from rafter_core.progress import ProgressMode
from rafterd.cluster_map.messages import Publication
from rafterd.cluster_map.records import NodeRecord, Phase, Replacement, ReplacementProgress
from rafterd.cluster_map.replacing import NodeReplacer
from rafterd.multiraft.engine.member_changes import LAG_ENTRIES_MAX
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.shared import SharedState
from tests.daemon.engine_bench import Journal, Waiter

FOUNDING = Membership((1, 2, 3))
OLD, NEW = 102, 7
LEAVING = Replacement(2, OLD, Phase.LEAVING, [1])
JOINING = Replacement(2, OLD, Phase.JOINING, [1], 1)


class Member:
    """One node's replica, and what it does about replacements."""

    def __init__(self, node: int) -> None:
        self.storage = MemoryStorage(FOUNDING)
        raw = RawNode(Config(node_id=node), self.storage, random.Random(node))
        self.replica = Replica(
            1, raw, Journal(), HardState(), SharedState(1, 1).group_words(1), lambda *_: None
        )
        self.reports: list[ReplacementProgress] = []
        self.present = self.voters = FOUNDING.voters
        self.replacing = NodeReplacer(
            replicas=self,
            replica_on=lambda _, node: node if node in self.present else 0,
            is_to_vote=lambda _, node: node in self.voters, report=self.reports.append,
        )  # fmt: skip

    def for_each_in(self, groups: Iterable[int], action: Callable[[Replica], None]) -> None:
        if self.replica.group in groups:
            action(self.replica)

    def poll(self, *replacements: Replacement, incarnation: int = NEW) -> list[ReplacementProgress]:
        """Look once; return what was reported."""
        self.reports.clear()
        record = NodeRecord(2, incarnation, "b", 5)
        self.replacing.poll(Publication(1, [record], list(replacements)))
        return list(self.reports)

    def work(self) -> list[Message]:
        """Do the engine's duties for one Ready."""
        ready = self.replica.take_ready()
        self.storage.store(ready)
        self.replica.node.storage_done(ready)
        return ready.messages + ready.messages_after_sync


def members(member: Member) -> tuple[int, ...]:
    """Return the nodes of the configuration in force at a member."""
    return member.replica.members


def voters(member: Member) -> tuple[int, ...]:
    """Return those of them that vote."""
    return member.replica.voters


class Trio:
    """The group. Nodes in `down` get and send nothing."""

    def __init__(self) -> None:
        self.members = {node: Member(node) for node in (1, 2, 3)}
        self.down: set[int] = set()

    def __getitem__(self, node: int) -> Member:
        return self.members[node]

    def pump(self) -> None:
        """Deliver messages until there are none."""
        is_busy = True
        while is_busy:
            is_busy = False
            for node, member in self.members.items():
                if node in self.down or not member.replica.node.has_ready():
                    continue
                is_busy = True
                for message in member.work():
                    if message.to not in self.down:
                        # As the engine does with answers of one who is no member.
                        with contextlib.suppress(StepError):
                            self.members[message.to].replica.node.step(message)

    def tick(self, count: int = 1) -> None:
        for _ in range(count):
            for node, member in self.members.items():
                if node not in self.down:
                    member.replica.node.tick()
            self.pump()

    def elect(self, node: int) -> Member:
        self.members[node].replica.node.campaign()
        self.pump()
        assert self.members[node].replica.is_leader
        return self.members[node]

    def write(self, node: int, count: int = 1) -> None:
        for number in range(count):
            assert self.members[node].replica.propose(b"%d" % number, Waiter([], "w"))
        self.pump()

    def empty(self) -> None:
        """Node 2 loses its disk, and starts again."""
        self.members[2] = Member(2)

    def without_node_2(self) -> Member:
        """Lose node 2 and take it out; return the leader, node 1."""
        leader = self.elect(1)
        self.write(1, 3)
        self.down.add(2)
        leader.poll(LEAVING)
        self.pump()
        assert members(leader) == (1, 3)
        return leader


def test_a_lost_node_leaves_and_its_new_incarnation_takes_its_place() -> None:
    trio = Trio()
    leader = trio.elect(1)
    trio.write(1, 3)
    trio.down.add(2)
    assert leader.poll(LEAVING) == []
    assert leader.poll(LEAVING) == [], "nothing is done before it is committed"
    assert members(leader) == (1, 2, 3)
    trio.pump()
    assert members(leader) == (1, 3)
    assert leader.poll(LEAVING) == [ReplacementProgress(2, OLD, Phase.LEAVING, [1])]
    assert leader.poll(JOINING, incarnation=0) == [], "nobody has come yet"
    trio.pump()
    assert members(leader) == (1, 3)
    trio.empty()
    trio.down.clear()
    assert leader.poll(JOINING) == []
    trio.pump()
    assert leader.replica.node.membership == Membership((1, 3), learners=(2,))
    trio.tick(3)
    assert leader.poll(JOINING) == []
    trio.pump()
    assert leader.replica.node.membership == FOUNDING
    assert leader.poll(JOINING) == [ReplacementProgress(2, OLD, Phase.JOINING, [1])]
    trio.tick(3)
    assert trio[2].replica.node.membership == FOUNDING
    updates = trio[2].replica.machine
    assert isinstance(updates, Journal)
    assert len(updates.updates) == 3
    # It counts again.
    trio.down.add(1)
    trio.tick(30)
    assert trio[2].replica.is_leader or trio[3].replica.is_leader


def test_only_the_leader_takes_steps() -> None:
    trio = Trio()
    trio.elect(1)
    last_index = trio[3].replica.node.last_index
    assert trio[3].poll(LEAVING) == []
    assert trio[3].replica.node.last_index == last_index


def test_a_group_that_has_completed_the_phase_is_not_changed() -> None:
    trio = Trio()
    leader = trio.without_node_2()
    assert leader.poll(Replacement(2, OLD, Phase.LEAVING, [4])) == []
    assert leader.poll() == []


@pytest.mark.parametrize("replacement", [LEAVING, JOINING])
def test_an_old_membership_does_not_complete_a_phase(replacement: Replacement) -> None:
    """A deposed leader may not know that the node has left, or has joined again."""
    trio = Trio()
    leader = trio.elect(1)
    trio.down |= {2, 3}
    for _ in range(3):
        assert leader.poll(replacement) == []
        trio.pump()
    assert members(leader) == (1, 2, 3)
    # In the other place, where the node is not a member: also of another replacement.
    trio.down = {2}
    trio.tick(3)
    other = Replacement(2, OLD + 1, replacement.phase, [1])
    assert members(leader) == (1, 3)
    assert leader.poll(other) == []


def test_the_next_leader_continues_from_the_changes_that_it_has_applied() -> None:
    trio = Trio()
    trio.without_node_2().replica.node.transfer_leadership(3)
    trio.pump()
    leader = trio[3]
    assert leader.replica.is_leader
    assert leader.poll(LEAVING) == [ReplacementProgress(2, OLD, Phase.LEAVING, [1])]


def test_a_node_that_was_removed_again_is_not_added_back() -> None:
    trio = Trio()
    leader = trio.without_node_2()
    trio.empty()
    trio.down.clear()
    leader.poll(JOINING)
    trio.pump()
    leader.poll(Replacement(2, NEW, Phase.LEAVING, [1]))
    trio.pump()
    assert members(leader) == (1, 3)
    last_index = leader.replica.node.last_index
    assert leader.poll(JOINING) == [], "this is of an older map"
    assert leader.replica.node.last_index == last_index


def test_the_old_incarnation_is_removed_before_the_new_one_is_added() -> None:
    """The leader must not use its progress of the old log for the new incarnation."""
    trio = Trio()
    leader = trio.elect(1)
    trio.write(1, 5)
    match = leader.replica.node.status().progress[2].match
    trio.empty()
    assert match
    leader.poll(JOINING)
    trio.pump()
    assert members(leader) == (1, 3)
    trio.down.add(2)
    leader.poll(JOINING)
    trio.pump()
    assert leader.replica.node.status().progress[2].match == 0


@pytest.mark.parametrize("successor", [2, 3])
def test_a_new_leader_without_the_marks_keeps_the_new_voter(successor: int) -> None:
    """The map may record the report of the leader before at any moment."""
    trio = Trio()
    first = trio.without_node_2()
    trio.empty()
    trio.down.clear()
    leader = trio[successor]
    for _ in range(3):
        first.poll(JOINING)
        leader.poll(JOINING)
        trio.tick(3)
    done = [ReplacementProgress(2, OLD, Phase.JOINING, [1])]
    assert first.poll(JOINING) == done
    leader.replica.changes.clear()  # as after a start from a snapshot
    first.replica.node.transfer_leadership(successor)
    trio.pump()
    assert leader.poll(JOINING) == []
    trio.pump()
    assert voters(leader) == (1, 2, 3)
    assert leader.poll(JOINING) == done


def test_a_learner_that_lags_does_not_become_a_voter() -> None:
    trio = Trio()
    leader = trio.without_node_2()
    trio.empty()
    leader.poll(JOINING)
    trio.pump()
    for _ in range(3):
        assert leader.poll(JOINING) == []
        trio.tick()
    assert voters(leader) == (1, 3)
    trio.down.clear()
    trio.tick(3)
    trio.down.add(2)
    trio.write(1, LAG_ENTRIES_MAX + 1)
    leader.poll(JOINING)
    trio.pump()
    assert voters(leader) == (1, 3)
    trio.down.clear()
    leader.replica.node.report_unreachable(2)
    trio.tick(3)
    leader.poll(JOINING)
    trio.pump()
    assert voters(leader) == (1, 2, 3)


def test_a_node_that_was_a_learner_stays_a_learner() -> None:
    trio = Trio()
    leader = trio.without_node_2()
    leader.voters = (1, 3)
    trio.empty()
    trio.down.clear()
    leader.poll(JOINING)
    trio.pump()
    assert leader.poll(JOINING) == [ReplacementProgress(2, OLD, Phase.JOINING, [1])]
    assert voters(leader) == (1, 3)


def test_a_group_that_has_moved_away_from_the_node_does_not_hold_up_its_replacement() -> None:
    trio = Trio()
    leader = trio.without_node_2()
    leader.present = (1, 3)
    assert leader.poll(JOINING) == [ReplacementProgress(2, OLD, Phase.JOINING, [1])]
    trio.pump()
    assert members(leader) == (1, 3)


def test_a_learner_that_awaits_a_snapshot_does_not_vote() -> None:
    trio = Trio()
    leader = trio.without_node_2()
    applied = leader.replica.node.applied
    leader.storage.create_snapshot(applied, leader.replica.node.membership)
    leader.storage.compact(applied)
    trio.empty()
    trio.down.clear()
    leader.poll(JOINING)
    trio.pump()
    assert leader.replica.node.status().progress[2].mode is ProgressMode.SNAPSHOT
    assert leader.poll(JOINING) == []
    trio.pump()
    assert voters(leader) == (1, 3)


def test_a_change_that_cannot_be_proposed_now_is_tried_again() -> None:
    trio = Trio()
    leader = trio.elect(1)
    trio.down.add(2)
    leader.replica.node.transfer_leadership(3)
    assert leader.poll(LEAVING) == []
    assert leader.replica.node.last_index == 1
    trio.pump()
    new_leader = trio[3]
    assert new_leader.replica.is_leader
    new_leader.poll(LEAVING)
    trio.pump()
    assert new_leader.poll(LEAVING) == [ReplacementProgress(2, OLD, Phase.LEAVING, [1])]
