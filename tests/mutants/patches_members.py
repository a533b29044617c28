"""Mutants of values with members, and of the commands that wait for them."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from tests.mutants.mutant import Mutant, Script, Sim, has_followers
from tests.mutants.patching import Change
from tests.sim.plans import Plan, light

BLOCKED = "tests/sim/test_blocked_clients.py::"


def has_members(plan: Plan) -> bool:
    """Take plans whose clients use all types from the begin."""
    return has_followers(plan) and not plan.starts_old


def with_busy_snapshots(plan: Plan) -> Plan:
    """Return a plan with frequent snapshots, and many commits during each."""
    settings = plan.settings | {"snapshot.log_entries": 50}
    return replace(
        light(plan, 1, 3000), settings=settings, fault_seconds=2.0,
        delay_seconds=(50e-6, 500e-6), sync_seconds=(100e-6, 3e-3),
    )  # fmt: skip


EMPTY_QUEUES = partial(light, groups=1, operations=10)
LEADERS = Sim(("leader transfer",), change=EMPTY_QUEUES)
SNAPSHOTS = Sim(("shard crash",), change=with_busy_snapshots)
ANY = Sim(("leader transfer",), has_members)

MUTANTS = (
    Mutant(
        "woken-clients-race",
        "clients that one write wakes take their elements in any order",
        (
            Change(
                "rafterd.kv_service.leader.blocked_at_leader:WaitingList._could_overtake",
                "return True",
                "return False",
            ),
        ),
        Script((BLOCKED + "test_clients_that_one_write_wakes_are_served_in_order",)),
    ),
    Mutant(
        "waiters-not-told-on",
        "a new leader does not hear of the clients that wait for its keys",
        (
            Change(
                "rafterd.kv_service.router.blocked_at_client:ClientKeyWaits.tick",
                "if told != present",
                "if told is None",
            ),
        ),
        LEADERS,
    ),
    Mutant(
        "lost-call-not-repeated",
        "a client that waits is forgotten when the link to the leader of its keys breaks",
        (
            Change(
                "rafterd.kv_service.router.blocked_at_client:ClientKeyWaits._tell_again",
                "waiting[number] = None",
                "pass",
            ),
            Change(
                "rafterd.kv_service.router.blocked_at_client:ClientKeyWaits._take_answer",
                "waiting[number] = None",
                "pass",
            ),
        ),
        Sim(("reset",), change=EMPTY_QUEUES),
    ),
    Mutant(
        "turns-not-kept",
        "clients that wait are served in any order",
        (
            Change(
                "rafterd.kv_service.leader.blocked_at_leader:WaitingList.begin",
                "else began_us",
                "else -began_us",
            ),
        ),
        ANY,
    ),
    Mutant(
        "image-shares-members",
        "a collection is changed while an image of it is made",
        (
            Change(
                "rafter_kv.data.state.keyspace:KeySpace.take",
                "value.epoch != _EPOCH.number",
                "False",
            ),
        ),
        SNAPSHOTS,
    ),
    Mutant(
        "replicas-draw-differently",
        "what SPOP removes depends on the reads of the replica",
        (
            Change(
                "rafter_kv.data.state.keyspace:KeySpace._next_seed",
                "(self.entry << 24) ^ (self._draws",
                "(self.entry << 24) ^ (self._draws + self.hits",
            ),
        ),
        ANY,
    ),
    Mutant(
        "packed-change-lost",
        "a collection that was packed while a command had it in hand loses the change",
        (
            Change(
                "rafter_kv.data.state.keyspace:KeySpace.changed",
                "self.exchange(key, value)",
                "pass",
            ),
        ),
        ANY,
    ),
)
