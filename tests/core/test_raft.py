"""The state of a replica at its start, and the changes of role."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from rafter_core import (
    ConfigError,
    InvariantError,
    MessageKind,
    Role,
)
from rafter_core.raft import Raft
from tests.core.support import Driven

FOLLOWER, CANDIDATE, LEADER, PRE_CANDIDATE = Role


def test_an_impossible_configuration_does_not_start() -> None:
    with pytest.raises(ConfigError, match="heartbeat_ticks is 0"):
        Driven(heartbeat_ticks=0)


def test_a_node_starts_as_follower_without_work() -> None:
    driven = Driven(terms=[1, 2])
    assert (driven.node.role, driven.node.term, driven.node.leader) == (Role.FOLLOWER, 2, 0)
    assert not driven.node.has_ready()


TRANSITIONS: dict[Role, Callable[[Raft], None]] = {
    FOLLOWER: lambda raft: raft.become_follower(raft.term + 1, 2),
    PRE_CANDIDATE: Raft.become_pre_candidate,
    CANDIDATE: Raft.become_candidate,
    LEADER: Raft.become_leader,
}
FORBIDDEN = {(FOLLOWER, LEADER), (LEADER, CANDIDATE), (LEADER, PRE_CANDIDATE)}


@pytest.mark.parametrize("target", Role)
@pytest.mark.parametrize("role", Role)
def test_three_changes_of_role_are_impossible(role: Role, target: Role) -> None:
    raft = Driven().node._raft
    raft.become_candidate()
    if role is FOLLOWER:
        raft.become_follower(1, 3)
    elif role is LEADER:
        raft.become_leader()
    elif role is PRE_CANDIDATE:
        raft.become_pre_candidate()
    assert (raft.role, raft.term) == (role, 1)
    if (role, target) in FORBIDDEN:
        with pytest.raises(InvariantError, match=f"a {role.name} cannot become a {target.name}"):
            TRANSITIONS[target](raft)
        assert (raft.role, raft.term) == (role, 1)
        return
    TRANSITIONS[target](raft)
    assert raft.role is target
    assert raft.term == 1 + (target in (FOLLOWER, CANDIDATE))
    assert raft.leader == {FOLLOWER: 2, LEADER: 1}.get(target, 0)
    assert raft.vote == (0 if target is FOLLOWER else 1)


def test_a_new_term_forgets_what_belonged_to_the_old_one() -> None:
    driven = Driven(uncommitted_bytes_max=100)
    driven.lead_replicating()
    driven.propose(b"x" * 10)
    driven.node.read_index(b"read")
    driven.node.transfer_leadership(2)
    status = driven.node.status()
    assert (status.uncommitted_bytes, status.pending_reads, status.transferee) == (10, 1, 2)
    driven.tick(3)
    driven.step(MessageKind.HEARTBEAT, 3, term=2)
    status = driven.node.status()
    assert (status.uncommitted_bytes, status.pending_reads, status.transferee) == (0, 0, 0)
    assert (status.vote, status.leader, status.pending_change_index) == (0, 3, 0)
    assert driven.node._raft.election_elapsed == 0


def test_the_timeout_is_randomized_again_in_each_term() -> None:
    driven = Driven(pre_vote=False, election_timeout_ticks=50)
    drawn = set()
    for _ in range(10):
        driven.node.campaign()
        drawn.add(driven.node._raft.election_timeout)
    assert len(drawn) > 3
