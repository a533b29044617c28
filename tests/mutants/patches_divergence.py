"""Mutants that make replicas diverge. Randomized checks must find them, not regression tests."""

from __future__ import annotations

from tests.mutants.mutant import Mutant, Script, Sim
from tests.mutants.patching import Change

AGREEMENT = Script(
    (
        "tests/daemon/kv_service/leader/test_replica_agreement.py::test_leader_follower_and_snapshot_agree",
    )
)
CHAOS = Script(
    ("tests/core/test_chaos.py::test_any_options_stay_safe_in_elections_with_stalling_disks",)
)
OWN_EPOCH = (
    ':\n    _EPOCH = globals().setdefault("_epochs", {}).setdefault(self, _Epoch())\n    """'
)
REPLICA = "rafterd.multiraft.engine.replica:Replica."

MUTANTS = (
    Mutant(
        "epoch-per-database",
        "a moved collection keeps the epoch of its old database, and changes within a snapshot",
        tuple(
            Change(f"rafter_kv.data.state.keyspace:KeySpace.{method}", ':\n    """', OWN_EPOCH)
            for method in ("freeze", "take", "_fork", "changed")
        ),
        AGREEMENT,
    ),
    Mutant(
        "resumes-within-entry",
        "a paused transaction reads within an entry, and advances the replicated random counter",
        (Change("rafter_kv.server.script_effects.fiber:Fiber.pause", "self._pass_gate()", "pass"),),
        AGREEMENT,
    ),
    Mutant(
        "leads-before-term-is-durable",
        "the votes of others elect a candidate whose own vote is not durable",
        (
            Change(
                "rafter_core.election:handle_vote_response",
                "raft.node_id in raft.tracker.votes",
                "True",
            ),
        ),
        CHAOS,
    ),
    Mutant(
        "campaigns-with-unstable-log",
        "a candidate gets votes for entries that a crash may take from it",
        (Change("rafter_core.election:_send_vote_requests", "if must_wait", "if False"),),
        CHAOS,
    ),
    Mutant(
        "read-within-entry",
        "a confirmed read runs while an entry is half applied",
        (Change(REPLICA + "take_ready", "self._reads and not self.is_busy", "self._reads"),),
        Sim(()),
    ),
    Mutant(
        "rest-of-entry-skipped",
        "a follower takes an entry for applied when the state machine has stopped within it",
        (Change(REPLICA + "_update", "if count < len(updates):", "if False:"),),
        Sim(()),
    ),
)
