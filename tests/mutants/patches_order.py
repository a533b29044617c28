"""Mutants of a connection's order across groups, and of atomic reads of several groups."""

from __future__ import annotations

from tests.mutants.mutant import Mutant, Sim
from tests.mutants.patching import Change
from tests.sim.plans import Plan, light, small_with_migrations, with_readers


def has_plain_commands_only(plan: Plan) -> bool:
    """Take plans in which only the clients of pipelines can see these bugs."""
    return plan.nodes > 1 and not small_with_migrations(plan).has_transactions


def mostly_readers(plan: Plan) -> Plan:
    """Leave little beside the crowd of readers and its writer."""
    return with_readers(light(plan, 4, 10))


CROWD = Sim((), change=mostly_readers)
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
        (Change(READS + "_conclude", "if not changes:", "if True:"),),
        NO_FAULTS,
    ),
    Mutant(
        "kept-version-too-new",
        "keys are checked against a kept version that had not arrived when their round began",
        (
            Change(
                READS + "_answered",
                "self._kept[page.group, page.database] = page.version",
                "self._kept[page.group, page.database] = page.version\n"
                "            if page.changed and page.failure is None:\n"
                "                round_.unanswered[page] = None\n"
                "                self._send(round_, page, self._kept[page.group, page.database])",
            ),
        ),
        CROWD,
    ),
    Mutant(
        "second-round-in-changed-group",
        "the second round of a read leaves out the groups that have passed the first",
        (Change(READS + "_second_round", "if page.keys]", "if page.keys and page.changed]"),),
        CROWD,
    ),
)
