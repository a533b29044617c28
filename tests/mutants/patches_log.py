"""Mutants of replication, commit and the log in memory."""

from __future__ import annotations

from tests.mutants.mutant import Mutant, Script, Sim
from tests.mutants.patching import Change
from tests.sim.plans import Plan

FIGURE_2 = "tests/paper/test_figure_2_append_entries.py::"
STORAGE = "tests/core/test_storage_messages.py::"
ELECTION = "tests/core/test_election.py::"
MIXED = Sim(("partition", "reorder", "duplicate", "drop"))
LEADERS_FALL = Sim(("partition", "node crash", "leader transfer"))


def has_single_voters(plan: Plan) -> bool:
    """Take plans with groups of one voter, and several of them."""
    return plan.replication == 1


MUTANTS = (
    Mutant(
        "commits-old-terms",
        "entries of earlier terms are committed by counting copies (figure 8)",
        (
            Change(
                "rafter_core.replication:maybe_commit",
                " or index < raft.term_start_index",
                "",
            ),
        ),
        LEADERS_FALL,
    ),
    Mutant(
        "stops-at-old-terms",
        "a leader commits nothing behind an entry of an earlier term",
        (
            Change(
                "rafter_core.replication:maybe_commit",
                "index < raft.term_start_index",
                "raft.log.term(raft.log.committed + 1) != raft.term",
            ),
        ),
        LEADERS_FALL,
    ),
    Mutant(
        "late-append-cuts",
        "an append cuts the log behind it even where it agrees",
        (
            Change(
                "rafter_core.log:RaftLog._append_after", "if index < self.last_index:", "if False:"
            ),
        ),
        MIXED,
    ),
    Mutant(
        "commits-unverified",
        "a follower takes over the leader's commit index for entries that it has not verified",
        (
            Change(
                "rafter_core.log:RaftLog.maybe_append",
                "min(commit, last_new)",
                "min(commit, self.last_index)",
            ),
        ),
        Script((FIGURE_2 + "test_the_commit_index_follows_as_far_as_the_append_verifies",)),
    ),
    Mutant(
        "heartbeat-commits-unverified",
        "a heartbeat commits what the follower may not hold",
        (
            Change(
                "rafter_core.sending:send_heartbeats",
                "min(progress.match, committed)",
                "committed",
            ),
        ),
        MIXED,
    ),
    Mutant(
        "entries-left-out",
        "a message that joins stored entries to those in memory leaves some out between them",
        (
            Change(
                "rafter_core.log:RaftLog.slice",
                "if high <= offset or len(stored) < offset - low:",
                "if high <= offset:",
            ),
        ),
        MIXED,
    ),
    Mutant(
        "late-completion",
        "what was written in an earlier term counts as durable in a later one (A-B-A)",
        (
            Change(
                "rafter_core.raw_node:RawNode._stored",
                "ready._term == raft.term",
                "True",
            ),
        ),
        Script((STORAGE + "test_a_completion_of_an_earlier_term_says_nothing_about_entries",)),
    ),
    Mutant(
        "cache-not-cut",
        "the cache of entries keeps what the log has cut",
        (
            Change(
                "rafter_storage.recent:RecentEntries.append",
                "self._truncate(first_index)",
                "pass",
            ),
        ),
        MIXED,
    ),
    Mutant(
        "another-entry-acknowledged",
        "a write is acknowledged when any entry is applied at its index",
        (
            Change(
                "rafterd.multiraft.engine.replica:Replica._lose_leadership",
                "lost = self._proposals\n    self._proposals = []",
                "lost = ()",
            ),
            Change(
                "rafterd.multiraft.engine.replica:Replica._apply",
                "index != entry.index or term != entry.term",
                "index != entry.index",
            ),
        ),
        LEADERS_FALL,
    ),
    Mutant(
        "single-voter-hasty",
        "a group of one voter acknowledges a write before it has synced it",
        (
            Change(
                "rafter_core.replication:append_entries",
                "    return last_index",
                "    if len(raft.tracker.progress) == 1:\n"
                "        raft.tracker.own.acknowledge(last_index)\n"
                "        maybe_commit(raft)\n"
                "    return last_index",
            ),
            Change(
                "rafter_core.log:RaftLog._last_appliable_index",
                "return min(self.committed, self.unstable.offset - 1)",
                "return self.committed",
            ),
        ),
        Sim(("power loss", "slow disk"), has_single_voters),
    ),
    Mutant(
        "next-below-match",
        "a late refusal moves the next index of a follower to what it has acknowledged, or below",
        (
            Change(
                "rafter_core.progress:Progress.reject",
                "if rejected <= self.match:\n            return False\n"
                "        self.next = self.match + 1",
                "self.next = min(rejected, hint + 1)",
            ),
        ),
        MIXED,
    ),
    Mutant(
        "unapplied-change",
        "a node campaigns although a committed change of the membership is not applied yet",
        (
            Change(
                "rafter_core.election:_may_campaign",
                "if _has_unapplied_change(raft):",
                "if False:",
            ),
        ),
        Script((ELECTION + "test_a_change_that_is_committed_and_not_applied_forbids_to_campaign",)),
    ),
)
