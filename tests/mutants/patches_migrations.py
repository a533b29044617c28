"""Mutants of slot migration: shortcuts in the handover and in the rerouting of commands."""

from __future__ import annotations

from tests.mutants.mutant import Mutant, Script, Sim
from tests.mutants.patching import Change
from tests.sim.plans import small_with_migrations

DRIVER = "rafterd.slot_migration.driver:Driver."
NO_FAULTS = Sim((), change=small_with_migrations)
REROUTER = "tests/daemon/kv_service/router/test_rerouter.py::"

MUTANTS = (
    Mutant(
        "rerouted-after-timeout",
        "a batch with an unknown outcome is sent to the new owner, and executed twice",
        (
            Change(
                "rafterd.multiraft.routing.router:Router._fail",
                "if error == UNKNOWN_OUTCOME:",
                "if self.is_draining and outbound.route is self._routes[outbound.route.group]:\n"
                "        outbound.moved = [*range(len(outbound.slots))]\n"
                "        self.refused.append(outbound)\n"
                "    if error == UNKNOWN_OUTCOME:",
            ),
        ),
        Script(
            (
                REROUTER
                + "test_a_write_that_times_out_during_a_handover_is_not_sent_to_the_new_owner",
            )
        ),
    ),
    Mutant(
        "overtakes-unanswered",
        "commands go to the new owner while the old one has not answered earlier ones",
        (
            Change(
                "rafterd.kv_service.router.kv_router:KvRouter.end_drain",
                "route.outstanding or route.queue.count",
                "route.queue.count",
            ),
        ),
        NO_FAULTS,
    ),
    Mutant(
        "handover-without-last-changes",
        "the target takes over without what was written between the last round and the lock",
        (Change(DRIVER + "_send_last_changes", "export.begin_round()", "pass"),),
        NO_FAULTS,
    ),
    Mutant(
        "unlocked-without-asking",
        "a new leader of the source gives up a prepared handover without asking the target",
        (
            Change(
                DRIVER + "_resolve_handover",
                "self._steps.call(self._target, ResolveStep.encode(number, self._source))",
                "[0]",
            ),
        ),
        Sim(("leader transfer",), change=small_with_migrations),
    ),
    Mutant(
        "epoch-not-checked",
        "a group executes commands that were routed before its slots moved",
        (
            Change(
                "rafterd.kv_service.leader.kv_queue:KvQueue.check_epoch",
                "refuse(request, MOVED)",
                "pass",
            ),
        ),
        NO_FAULTS,
    ),
)
