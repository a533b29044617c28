"""Mutants of scripts: stale overlays, locks that are lost in an election, and fixed picks."""

from __future__ import annotations

from tests.mutants.mutant import Mutant, Script, Sim
from tests.mutants.patching import Change
from tests.sim.plans import quick_with_transactions

SERVICE = "tests/daemon/kv_service/leader/test_script_service.py::"
WORKSPACES = "tests/daemon/kv_service/leader/test_workspaces.py::"
PICKS = "tests/differential/test_random_picks.py::"
SLOW_COMMITS = Sim(("slow disk",), change=quick_with_transactions)
ELECTIONS = Sim(("leader transfer",), change=quick_with_transactions)

MUTANTS = (
    Mutant(
        "overlay-misses-entries",
        "a script is evaluated while entries are in flight, and does not see their writes",
        (
            Change(
                "rafterd.kv_service.leader.kv_queue:KvQueue._evaluate",
                "self.in_flight or ",
                "",
            ),
        ),
        SLOW_COMMITS,
    ),
    Mutant(
        "workspace-misses-writes",
        "a workspace reads keys without waiting for the writes that were admitted before its locks",
        (
            Change(
                "rafterd.kv_service.leader.workspaces:Workspaces._find_blockers",
                "may_touch(request, keys)",
                "False",
            ),
        ),
        SLOW_COMMITS,
    ),
    Mutant(
        "duplicates-in-overlay",
        "a script sees the writes of batches that their sessions will not run",
        (
            Change(
                "rafterd.kv_service.leader.script_service:ScriptService._evaluate",
                "batch.sequence == last + 1",
                "True",
            ),
        ),
        Script((SERVICE + "test_duplicates_and_gaps_never_reach_the_overlay",)),
    ),
    Mutant(
        "prepared-without-workspace",
        "a new leader prepares a transaction whose locks and writes were lost in the election",
        (
            Change(
                "rafterd.kv_service.leader.workspaces:Workspaces.prepare",
                "refuse(request, LOST)",
                "refuse(request, OK)",
            ),
        ),
        ELECTIONS,
    ),
    Mutant(
        "closed-without-workspace",
        "a new leader confirms the reads of a transaction whose locks were lost in the election",
        (
            Change(
                "rafterd.kv_service.leader.workspaces:Workspaces.receive",
                "elif workspace is None:",
                "elif workspace is None and isinstance(step, Close): self._answer(request, OK)\n"
                "    elif workspace is None:",
            ),
        ),
        Script((WORKSPACES + "test_reads_are_not_confirmed_after_their_locks_were_lost",)),
    ),
    Mutant(
        "workspace-outlives-locks",
        "a leader that is elected again commits a workspace of its earlier term",
        (
            Change(
                "rafterd.kv_service.leader.script_service:ScriptService.leadership_lost",
                "self._workspaces.clear()",
                "pass",
            ),
        ),
        Script((WORKSPACES + "test_a_transaction_that_lost_its_locks_cannot_prepare",)),
    ),
    Mutant(
        "copies-without-seed",
        "a cross-group script picks the same random member of a small value in every run",
        (
            Change(
                "rafter_kv.server.transactions.small_values:SmallValues.__init__",
                "begin_entry(seed)",
                "begin_entry(0)",
            ),
        ),
        Script((PICKS + "test_picks_are_spread_evenly[cross-group script, small values]",)),
    ),
)
