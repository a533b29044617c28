"""Mutants of a connection's order across groups, and of atomic reads of several groups."""

from __future__ import annotations

from tests.mutants.mutant import Mutant, Sim
from tests.mutants.patching import Change
from tests.sim.plans import Plan, small_with_migrations


def has_plain_commands_only(plan: Plan) -> bool:
    """Take plans in which only the clients of pipelines can see these bugs."""
    return plan.nodes > 1 and not small_with_migrations(plan).has_transactions


NO_FAULTS = Sim((), has_plain_commands_only, small_with_migrations)
ORDER = "rafter_kv.server.connection.command_order:CommandOrder."
READS = "rafter_kv.server.transactions.versioned_reads:VersionedReads."

MUTANTS = (
    Mutant(
        "overtakes-in-another-group",
        "commands for one group are sent while earlier ones for another group are unanswered",
        (Change(ORDER + "_start", "(group and is_same)", "group"),),
        NO_FAULTS,
    ),
    Mutant(
        "pipeline-scattered",
        "a pipeline goes to its groups at once, without a transaction",
        (
            Change(
                ORDER + "_start",
                "front_end.coordinator.submit(transaction)",
                "each_alone = [[s] for s in run] if all(s.hash_slot >= 0 for s in run) else [run]\n"
                "    for steps in each_alone:\n"
                "        front_end.coordinator.submit(Transaction(self._connection, steps))",
            ),
        ),
        NO_FAULTS,
    ),
    Mutant(
        "read-not-validated",
        "MGET returns what the groups had at different times",
        (Change(READS + "_conclude", "(has_changes and request.has_changed())", "False"),),
        NO_FAULTS,
    ),
)
