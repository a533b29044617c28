"""How a group's leader adds and removes members."""

from __future__ import annotations

from typing import Any
from unittest.mock import Mock

import pytest

from rafter_core import Membership, ProposalDropped
from rafter_core.conf_change import ChangeKind
from rafter_core.progress import ProgressMode
from rafterd.library.api.session_machine import SessionMachine, Wanted
from rafterd.library.api.settling import Settler, unmet_roles
from rafterd.multiraft.placement import replica_id
from rafterd.multiraft.reconciler import LEARNER, NOTHING, VOTER, View, has_role, next_step
from tests.daemon.multiraft.machines import Counter


@pytest.mark.parametrize(
    ("members", "role", "expected"),
    [
        (Membership((1, 4)), VOTER, True),
        (Membership((1,), learners=(4,)), VOTER, False),
        (Membership((1,), learners=(4,)), LEARNER, True),
        (Membership((1,)), NOTHING, True),
        (Membership((1,), (1, 4)), NOTHING, False),
    ],
)
def test_a_change_is_over_when_it_is_in_force(members: Any, role: str, expected: bool) -> None:
    assert has_role(members, 4, role) is expected


ALL_VOTE = dict.fromkeys((1, 2, 3), VOTER)
NEW_3 = replica_id(3, 7)


def changes(members, roles, running, unapproved=()):
    view = View(members, 1, {*members.nodes})
    unmet = unmet_roles(members, ALL_VOTE | roles, running, unapproved)
    return [change for member, role in unmet for change in next_step(view, {member: role}).changes]


def test_a_new_node_is_a_learner_before_it_votes():
    wanted = {4: VOTER}, {4: 4}
    assert changes(Membership((1, 2, 3)), *wanted) == [(ChangeKind.ADD_LEARNER, 4)]
    assert changes(Membership((1, 2, 3), learners=(4,)), *wanted) == [(ChangeKind.ADD_VOTER, 4)]
    assert changes(Membership((1, 2, 3, 4)), *wanted) == []


def test_an_unreachable_node_does_not_delay_other_changes():
    found = changes(Membership((1, 2, 3)), {4: VOTER, 5: VOTER}, {5: 5})
    assert found == [(ChangeKind.ADD_LEARNER, 5)]


def test_a_new_replica_displaces_the_old_one_only_after_approval():
    assert changes(Membership((1, 2, 3)), {}, {3: NEW_3}, [3]) == []
    assert changes(Membership((1, 2, 3)), {}, {3: NEW_3}) == [(ChangeKind.REMOVE_NODE, 3)]
    assert changes(Membership((1, 2)), {}, {3: NEW_3}) == [(ChangeKind.ADD_LEARNER, NEW_3)]


def test_the_last_voter_is_never_removed():
    assert [*unmet_roles(Membership((1,)), {1: NOTHING}, {1: 1}, ())] == []


@pytest.mark.parametrize(
    ("role", "match", "is_leader", "proposed"),
    [(VOTER, 100, True, 0), (VOTER, 990, True, 2), (NOTHING, 0, True, 2), (NOTHING, 0, False, 0)],
)
def test_the_leader_retries_a_dropped_change_and_promotes_only_after_catch_up(
    role, match, is_leader, proposed
):
    machine = SessionMachine(1, Counter(), (1, 2, 3), Mock())
    machine.initial_members, machine.wanted[4] = b"1,2,3", Wanted("host:1", role)
    node = Mock()
    node.status.return_value = Mock(
        node_id=1,
        membership=Membership((1, 2, 3), learners=(4,)),
        last_index=1000,
        applied=1000,
        pending_change_index=0,
        progress={4: Mock(mode=ProgressMode.REPLICATE, match=match)},
    )
    node.propose_conf_change.side_effect = ProposalDropped("one is in flight")
    replica, host = Mock(group=1, machine=machine, node=node, is_leader=is_leader), Mock()
    host.engine.for_each_in = lambda groups, step: [step(replica) for _ in groups]
    settler = Settler(host, Mock(), lambda _: {}, Mock())
    settler.add(1)
    settler.poll()
    settler.poll()
    assert node.propose_conf_change.call_count == proposed
