"""Mutants of reads, of sessions, and of the routing of commands."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from tests.mutants.mutant import Mutant, Script, Sim
from tests.mutants.patching import Change
from tests.sim.plans import Plan, light, quick_with_transactions

ROUTER = "tests/daemon/multiraft/routing/test_router.py::"
AGAIN = "tests/daemon/multiraft/routing/test_router_repetition.py::"
THESIS = "tests/paper/test_thesis_6_reads.py::"
LEASES = "tests/sim/test_leases.py::"
CORE_LEASES = "tests/core/test_leases.py::"
BARRIER = "tests/daemon/kv_service/leader/test_read_barrier.py::"
REPEATERS = Sim(("reset", "shard crash"))
READS = partial(light, groups=4, operations=1500)
DEPOSED = Sim(("wake alone",), lambda plan: "raft.read_mode" not in plan.settings, READS)
RENEWALS = Sim((), change=quick_with_transactions)
FOLLOWER = "rafterd.kv_service.router.follower_reads:FollowerReads."
FOLLOWER_TESTS = "tests/sim/test_follower_reads.py::"


def reads_at_followers(plan: Plan) -> bool:
    """Take plans in which followers answer small batches too."""
    return plan.replication > 1 and plan.buggify_chance > 0


def with_long_locks(plan: Plan) -> Plan:
    """Return a plan in which reads are much faster than commits, and followers answer many."""
    return replace(
        light(plan, 4, 10), has_transactions=True, has_observers=True, buggify_chance=0.02,
        fault_seconds=2.0, delay_seconds=(50e-6, 500e-6), sync_seconds=(1e-3, 30e-3),
    )  # fmt: skip


MUTANTS = (
    Mutant(
        "follower-read-too-early",
        "a follower answers before it has applied the read index",
        (Change(FOLLOWER + "_advance", "replica.node.applied < read.index", "False"),),
        Sim(("drop",), reads_at_followers, quick_with_transactions),
    ),
    Mutant(
        "follower-read-of-old-index",
        "the leader gives a follower an index before its last commit",
        (
            Change(
                "rafterd.kv_service.leader.leader_reads:LeaderReads._answer_index",
                "node.commit",
                "node.commit - 1",
            ),
        ),
        Sim((), reads_at_followers, quick_with_transactions),
    ),
    Mutant(
        "follower-read-ignores-locks",
        "a follower answers with the old value of a key that a committed transaction has locked",
        (Change(FOLLOWER + "_are_locked", "not holds", "True"),),
        Sim((), change=with_long_locks),
    ),
    Mutant(
        "follower-read-of-moved-slot",
        "a follower answers for a slot that its group has handed over",
        (Change(FOLLOWER + "_advance", "read.outbound.epoch < machine.epoch", "False"),),
        Script(
            (FOLLOWER_TESTS + "test_a_key_is_found_although_its_slot_moves_while_the_read_waits",)
        ),
    ),
    Mutant(
        "follower-read-expires-key",
        "a follower finds a key expired while a renewal is in flight",
        (Change(FOLLOWER + "_advance", "read.now_ms, 0", "read.now_ms, read.now_ms"),),
        Script(
            (FOLLOWER_TESTS + "test_a_follower_reports_no_expiration_while_a_renewal_is_in_flight",)
        ),
    ),
    Mutant(
        "follower-read-overtaken",
        "a write is sent while an earlier read of its connection waits at the follower",
        (
            Change(
                "rafterd.kv_service.kv_route:KvRoute.is_reading_locally",
                "bool(batches)",
                "False",
            ),
        ),
        Script(
            (
                FOLLOWER_TESTS
                + "test_a_later_write_of_the_connection_does_not_overtake_a_follower_read",
            )
        ),
    ),
    Mutant(
        "expired-key-comes-back",
        "a read finds a key expired while a renewal with an earlier timestamp is in flight",
        (
            Change(
                "rafterd.kv_service.leader.read_barrier:ReadBarrier._meets_expiration",
                "request.admitted_ms <= final_ms",
                "True",
            ),
            Change(
                "rafterd.kv_service.long_answers:read", "request.admitted_ms", "service.now_ms()"
            ),
        ),
        RENEWALS,
    ),
    Mutant(
        "script-renews-expired-key",
        "a cross-group script finds an undeclared key that others have seen expired",
        (
            Change(
                "rafterd.kv_service.leader.workspaces:Workspaces._await_unexpired",
                "not may_expire(self._machine.databases, keys, workspace.now_ms, now_ms)",
                "True",
            ),
        ),
        Script(
            (
                BARRIER
                + "test_a_transaction_restarts_if_it_reaches_a_group_after_its_key_has_expired",
            )
        ),
    ),
    Mutant(
        "read-before-first-commit",
        "a new leader serves reads before it has committed in its term",
        (
            Change(
                "rafter_core.reads:_start_read",
                "if raft.log.committed < raft.term_start_index:",
                "if False:",
            ),
            Change(  # the service has a second guard
                "rafterd.multiraft.routing.group_service:GroupService.advance",
                "if not self._may_propose():",
                "if self._queued_writes and not self._may_propose():",
            ),
        ),
        Sim(("power loss",), change=READS),
    ),
    Mutant(
        "read-of-another-index",
        "a read is answered with the index that is applied, not with the one that is committed",
        (
            Change(
                "rafter_core.reads:_enqueue",
                "raft.log.committed",
                "raft.log.applied",
            ),
        ),
        Script((THESIS + "test_a_read_is_confirmed_before_its_index_is_applied",)),
    ),
    Mutant(
        "read-unconfirmed",
        "a read is served before a quorum has confirmed the leader",
        (
            Change(
                "rafter_core.reads:_answer_confirmed",
                "raft.tracker.confirmed_read()",
                "queue.counter",
            ),
        ),
        Script((THESIS + "test_answers_to_earlier_heartbeats_confirm_nothing",)),
    ),
    Mutant(
        "read-number-reused",
        "reads use the same number again, so that an old echo confirms a new read",
        (
            Change(
                "rafter_core.reads:_advance_counter",
                "raft.reads.counter += 1",
                "raft.reads.counter = 1",
            ),
        ),
        DEPOSED,
    ),
    Mutant(
        "lease-too-long",
        "a lease lasts longer than the patience of the followers",
        (
            Change(
                "rafter_core.reads:_start_read",
                "raft.config.election_timeout_ticks * 4 // 5",
                "raft.config.election_timeout_ticks * 3",
            ),
        ),
        Script((CORE_LEASES + "test_a_lease_lasts_four_fifths_of_an_election_timeout",)),
    ),
    Mutant(
        "lease-outlives-a-stop",
        "a leader that was stopped answers by a lease whose time has passed meanwhile",
        (
            Change(
                "rafterd.multiraft.engine.leases:LeaseGuard.has_missed_ticks",
                "now_seconds - self._ticked_seconds <= self._unticked_seconds_max",
                "True",
            ),
        ),
        Script((LEASES + "test_a_paused_leader_serves_no_stale_read",)),
    ),
    Mutant(
        "sessions-not-in-snapshot",
        "snapshots are without the sessions, so that a repeated write runs twice",
        (
            Change(
                "rafter_kv.data.state.snapshots:PreparedSnapshot.__init__",
                "self._session_count = len(sessions)",
                "sessions = Sessions(); self._session_count = 0",
            ),
        ),
        Sim(("node crash", "snapshot storm", "partition")),
    ),
    Mutant(
        "session-forgets-too-early",
        "a batch that was applied before is applied again",
        (
            Change(
                "rafter_core.sessions.session:Sessions.admit",
                "if sequence <= session.last_sequence:",
                "if sequence < session.last_sequence:",
            ),
            Change(
                "rafter_core.sessions.session:Session._keep",
                "assert sequence == self.last_sequence + 1, "
                '"batches of a session are applied in order"',
                "pass",
            ),
        ),
        REPEATERS,
    ),
    Mutant(
        "tickets-begin-anew",
        "an answer to the process before a restart is taken for one to a new request",
        (Change("rafterd.multiraft.routing.router:Router.__init__", "random_bits(62)", "0"),),
        Script((ROUTER + "test_tickets_of_two_processes_do_not_collide",)),
    ),
    Mutant(
        "write-passes-read",
        "a write leaves behind a read of its connection, which is then repeated too late",
        (
            Change(
                "rafterd.kv_service.router.kv_router:KvRouter._ready_count",
                "write_must_wait(route)",
                "False",
            ),
        ),
        Script((AGAIN + "test_a_write_waits_for_the_read_of_its_connection_in_an_earlier_batch",)),
    ),
    Mutant(
        "taken-back-attempt-counts",
        "reads are answered by an attempt that was taken back, of which others were refused",
        (
            Change(
                "rafterd.multiraft.routing.router:Router.receive_reply",
                "reply.attempt >= outbound.first_attempt",
                "True",
            ),
        ),
        Script(
            (AGAIN + "test_an_answer_to_an_attempt_that_was_taken_back_does_not_count_for_reads",)
        ),
    ),
)
