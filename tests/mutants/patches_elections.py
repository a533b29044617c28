"""Mutants of elections, terms and votes."""

from __future__ import annotations

from tests.mutants.mutant import Mutant, Script, Sim
from tests.mutants.patching import Change

ELECTION = "tests/core/test_election.py::"
FIGURE_2 = "tests/paper/test_figure_2_request_vote.py::"
THESIS = "tests/paper/test_thesis_4_disruption.py::"
VOTING = "tests/core/test_voting.py::"
CHECK = "tests/core/test_check_quorum.py::"
GROUPS = "tests/core/test_group_elections.py::"
RIVALS = Sim(("partition", "reorder", "node crash"))
CRASHES = Sim(("sender crash", "slow disk", "partition"))

MUTANTS = (
    Mutant(
        "term-not-stored",
        "requests for votes leave before their term is durable",
        (
            Change(
                "rafter_core.raw_node:RawNode.ready",
                "self._waits_for_term and self._term_ready_number > self._stored_number",
                "False",
            ),
        ),
        CRASHES,
    ),
    Mutant(
        "own-vote-forgotten",
        "a candidate does not record the vote for itself",
        (
            Change(
                "rafter_core.raft:Raft.become_candidate",
                "self.vote = self.node_id",
                "pass",
            ),
        ),
        RIVALS,
    ),
    Mutant(
        "vote-erased",
        "stepping down within a term erases the vote cast in it",
        (
            Change(
                "rafter_core.raft:Raft.become_follower",
                "self._reset(term)",
                "self._reset(term)\n    self.vote = NO_NODE",
            ),
        ),
        RIVALS,
    ),
    Mutant(
        "term-lowered",
        "an old heartbeat lowers the term",
        (
            Change(
                "rafter_core.stepping:_admit",
                "_answer_lower_term(raft, message)\n        return False",
                "_answer_lower_term(raft, message)\n"
                "        if kind is not HEARTBEAT:\n"
                "            return False",
            ),
        ),
        RIVALS,
    ),
    Mutant(
        "old-votes-count",
        "votes of an earlier term are counted in a later one",
        (
            Change(
                "rafter_core.stepping:_admit",
                "_answer_lower_term(raft, message)\n        return False",
                "_answer_lower_term(raft, message)\n        return kind.name == 'VOTE_RESPONSE'",
            ),
        ),
        Script((ELECTION + "test_late_and_repeated_votes_do_not_count",)),
    ),
    Mutant(
        "no-vote-twice",
        "the same candidate is refused when it asks again",
        (
            Change(
                "rafter_core.election:handle_vote_request",
                "raft.vote == message.sender\n",
                "False\n",
            ),
        ),
        Script((FIGURE_2 + "test_a_vote_is_given_once_in_a_term",)),
    ),
    Mutant(
        "pre-candidate-keeps-leader",
        "a pre-candidate takes the leader that it has lost for alive, and refuses its peers",
        (
            Change(
                "rafter_core.raft:Raft.become_pre_candidate",
                "self.leader = NO_NODE",
                "pass",
            ),
        ),
        Script((VOTING + "test_a_pre_candidate_has_no_leader_any_more_and_supports_others",)),
    ),
    Mutant(
        "refusal-without-term",
        "who refuses a pre-vote does not say its own term",
        (
            Change(
                "rafter_core.election:handle_vote_request",
                "term=message.term if granted else raft.term",
                "term=message.term",
            ),
        ),
        Script((THESIS + "test_a_pre_vote_is_granted_exactly_when_a_vote_would_be",)),
    ),
    Mutant(
        "removed-node-unseats",
        "a vote is given although the leader is alive",
        (
            Change(
                "rafter_core.stepping:_admit",
                "message.context != CAMPAIGN_TRANSFER and raft.guards_leader()",
                "False",
            ),
        ),
        Script((CHECK + "test_a_node_unaware_of_its_removal_does_not_depose_the_leader",)),
    ),
    Mutant(
        "learner-campaigns",
        "a learner asks for votes",
        (
            Change(
                "rafter_core.raft:Raft.is_promotable",
                "membership.is_voter(self.node_id)",
                "self.node_id in membership.nodes",
            ),
        ),
        Script((ELECTION + "test_a_node_that_cannot_lead_never_campaigns",)),
    ),
    Mutant(
        "unaware-learner-refuses",
        "a learner that does not know of its promotion refuses to vote",
        (
            Change(
                "rafter_core.election:handle_vote_request",
                "    granted = (\n        can_vote\n",
                "    granted = (\n        can_vote and raft.is_promotable()\n",
            ),
        ),
        Script((GROUPS + "test_a_learner_that_does_not_know_of_its_promotion_votes",)),
    ),
    Mutant(
        "old-log-wins",
        "a vote is given to a candidate whose log is behind",
        (
            Change(
                "rafter_core.log:RaftLog.is_up_to_date",
                "term > last_term or (term == last_term and index >= self.last_index)",
                "True",
            ),
        ),
        Sim(("partition", "one-way cut", "node crash")),
    ),
    Mutant(
        "transfer-hangs",
        "a transfer of leadership never ends, and meanwhile every write is refused",
        (
            Change(
                "rafter_core.election:check_leadership",
                'abort_transfer(raft, "it did not take over in time")',
                "pass",
            ),
        ),
        Sim(("leader transfer", "drop")),
    ),
)
