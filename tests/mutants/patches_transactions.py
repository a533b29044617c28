"""Mutants of transactions over several groups."""

from __future__ import annotations

from tests.mutants.mutant import Mutant, Script, Sim
from tests.mutants.patching import Change
from tests.sim.plans import quick_with_transactions

STEPS = "tests/kv/data/machine/test_steps.py::"
ACROSS = "tests/kv/server/transactions/test_static_commit.py::"
HELD_KEYS = "tests/daemon/kv_service/leader/test_lock_admission.py::"
DETOURS = "tests/daemon/kv_service/router/test_detours.py::"
REPORTS = "tests/daemon/kv_service/leader/test_lock_reports.py::"
TIMES = "tests/daemon/kv_service/leader/test_transaction_times.py::"
CRASHES = Sim(("node crash", "snapshot storm"), change=quick_with_transactions)

MUTANTS = (
    Mutant(
        "aborted-not-recorded",
        "home tells that a transaction is aborted, and executes it when it comes",
        (
            Change(
                "rafter_kv.data.state.transactions:Transactions.abort",
                "aborted[number] = now_ms",
                "pass",
            ),
        ),
        Script((STEPS + "test_a_coordinator_never_commits_what_it_reported_as_aborted",)),
    ),
    Mutant(
        "finished-twice",
        "what a group has held is executed each time that it is told to finish",
        (
            Change(
                "rafter_kv.data.machine.step_execution:begin_batch",
                "hold = transactions.holds.pop(number, None)",
                "hold = transactions.holds.get(number)",
            ),
        ),
        Script((STEPS + "test_prepared_commands_are_executed_once_by_finish",)),
    ),
    Mutant(
        "decides-too-soon",
        "home decides although one of the others does not hold its keys yet",
        (
            Change(
                "rafter_kv.server.transactions.static_commit:StaticCommit._prepared",
                "self._participants[len(self._commit.locking) :]",
                "[]",
            ),
        ),
        Script((ACROSS + "test_a_commit_waits_at_the_first_conflict_without_holding_later_locks",)),
    ),
    Mutant(
        "outcome-forgotten-early",
        "home is told to forget a transaction that one of the others may not have finished",
        (
            Change(
                "rafter_kv.server.transactions.commit:Commit._finished",
                "if answer.outcome.status is Status.DONE:",
                "if True:",
            ),
        ),
        Script(
            (
                ACROSS
                + "test_a_lost_reply_of_an_executed_transaction_becomes_an_error_in_its_position",
            )
        ),
    ),
    Mutant(
        "keys-freed-undecided",
        "keys are free as soon as the HOLD is applied, before home has decided",
        (
            Change(
                "rafterd.kv_service.leader.lock_admission:LockedKeys.applied",
                "number not in self._machine.holds and ",
                "",
            ),
        ),
        Script((HELD_KEYS + "test_commands_on_locked_keys_wait_for_the_transaction",)),
    ),
    Mutant(
        "held-keys-ignored",
        "commands that are not about transactions pass by held keys",
        (
            Change(
                "rafterd.kv_service.leader.lock_admission:LockedKeys.concerns",
                "not self._locks.is_idle or ",
                "",
            ),
        ),
        Script((HELD_KEYS + "test_a_new_leader_restores_locks_from_its_state_machine",)),
    ),
    Mutant(
        "hold-waits-for-itself",
        "a repeated HOLD is taken for another transaction, which wants the same keys",
        (
            Change(
                "rafterd.kv_service.leader.lock_admission:LockedKeys.admit",
                "is_known = locks.is_held(number)",
                "is_known = False",
            ),
        ),
        Script((HELD_KEYS + "test_keys_stay_locked_while_a_retry_of_the_prepare_may_arrive",)),
    ),
    Mutant(
        "holds-not-inherited",
        "a new leader does not know which keys are held",
        (
            Change(
                "rafterd.kv_service.leader.lock_admission:LockedKeys.begin",
                "self._locks.hold(None, number, keys, hold.timestamp_ms)",
                "pass",
            ),
        ),
        Script((HELD_KEYS + "test_a_new_leader_restores_locks_from_its_state_machine",)),
    ),
    Mutant(
        "refusal-not-repeated",
        "a HOLD that was refused is executed when it is sent again",
        (
            Change(
                "rafterd.multiraft.routing.requests:Request.join",
                "later.batch.with_commands(self.batch.commands)",
                "later.batch",
            ),
        ),
        Script((HELD_KEYS + "test_a_hold_that_may_not_wait_is_refused",)),
    ),
    Mutant(
        "holds-never-resolved",
        "keys stay held for ever when the shard that has sent the steps dies",
        (
            Change(
                "rafterd.kv_service.in_doubt:InDoubtTransactions._resolve_expired",
                "service.locked_keys.expired(service.now_ms())",
                "()",
            ),
        ),
        CRASHES,
    ),
    Mutant(
        "resolved-without-its-part",
        "a group that has asked home drops its part of a transaction that home has executed",
        (
            Change(
                "rafterd.kv_service.in_doubt:_Recovery._resolved",
                "self._number, resolution.ending",
                "self._number, Ending.ABORTED",
            ),
        ),
        CRASHES,
    ),
    Mutant(
        "outcomes-kept-for-ever",
        "home keeps an outcome that the shard which has sent the steps did not make it forget",
        (
            Change(
                "rafterd.kv_service.in_doubt:InDoubtTransactions.poll",
                "locks.old_outcomes(OUTCOME_MILLISECONDS, service.now_ms())",
                "()",
            ),
        ),
        CRASHES,
    ),
    Mutant(
        "holds-not-in-snapshots",
        "a replica that begins with a snapshot does not know the parts that its group keeps",
        (
            Change(
                "rafter_kv.data.state.transactions:Transactions.records",
                "self.holds.items()",
                "()",
            ),
        ),
        CRASHES,
    ),
    Mutant(
        "recall-overtaken",
        "a batch is sent behind those that the leader is handing back",
        (
            Change(
                "rafterd.kv_service.kv_route:KvRoute.is_being_recalled",
                "state is BatchState.RECALLING or state is BatchState.RECALLED",
                "False",
            ),
        ),
        Script((DETOURS + "test_nothing_follows_a_batch_that_is_being_recalled",)),
    ),
    Mutant(
        "doubtful-batch-divided",
        "a batch that may have been executed is sent again under another session",
        (
            Change(
                "rafterd.kv_service.router.detours:_is_divisible",
                "each.unresolved <= waiting_attempts",
                "True",
            ),
        ),
        Script(
            (DETOURS + "test_a_batch_that_may_have_been_executed_keeps_its_session_and_sequence",)
        ),
    ),
    Mutant(
        "detour-left-in-doubt",
        "a command passes a timed-out write of its connection that waits on a detour",
        (
            Change(
                "rafterd.kv_service.router.detours:note_timeout",
                "IDLE_MILLISECONDS_MAX / 1000",
                "0",
            ),
        ),
        Script(
            (DETOURS + "test_a_connection_stays_behind_its_write_that_has_timed_out_on_a_detour",)
        ),
    ),
    Mutant(
        "repeated-write-passed",
        "a read passes the waiting write before it when that is sent again",
        (
            Change(
                "rafterd.kv_service.leader.lock_admission:LockedKeys.withdraw",
                "each.ticket >= request.ticket",
                "each is request",
            ),
        ),
        Script((REPORTS + "test_a_read_does_not_pass_a_waiting_write_that_is_sent_again",)),
    ),
    Mutant(
        "locked-keys-expire",
        "a locked key is removed although it outlives the timestamp of its transaction",
        (
            Change(
                "rafterd.kv_service.leader.lock_admission:LockedKeys.expiry_ms",
                "return expiry_ms",
                "return now_ms",
            ),
        ),
        Script((TIMES + "test_a_key_that_expires_after_the_decision_is_found_by_the_transaction",)),
    ),
    Mutant(
        "watched-expiry-ignored",
        "home commits although a watched key of another group has expired",
        (
            Change(
                "rafter_kv.data.machine.step_execution:begin_batch",
                "0 < given_ms <= now_ms",
                "False",
            ),
        ),
        Script(
            (TIMES + "test_a_watched_key_that_expires_before_the_decision_aborts_the_transaction",)
        ),
    ),
)
