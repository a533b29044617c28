"""Bugs of groups that sleep."""

from __future__ import annotations

from tests.mutants.mutant import Mutant, Script
from tests.mutants.patching import Change

SLEEP = "tests/sim/test_sleep.py::"
ENGINE = "tests/daemon/multiraft/engine/test_engine_sleep.py::"

MUTANTS = (
    Mutant(
        "silence-unheard",
        "sleeping groups do not hear that the node of their leader stands still",
        (
            Change(
                "rafterd.multiraft.leaders.peer_watch:PeerWatch._check_shard",
                "self._on_silence(node, shard, peer.silent_ticks)",
                "pass",
            ),
        ),
        Script(
            (
                SLEEP
                + "test_the_groups_of_a_node_that_is_gone_have_another_leader_within_two_timeouts",
            )
        ),
    ),
    Mutant(
        "farewell-unsaid",
        "the followers of a damaged leader sleep on, since its shard lives",
        (Change("rafterd.multiraft.engine.engine:Engine._condemn", "replica.is_leader", "False"),),
        Script(
            (
                ENGINE
                + "test_a_leader_that_goes_out_of_service_wakes_its_followers_until_one_is_awake",
            )
        ),
    ),
)
