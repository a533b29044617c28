"""Mutants of replicas that move between nodes."""

from __future__ import annotations

from tests.mutants.mutant import Mutant, Script, Sim
from tests.mutants.patching import Change
from tests.sim.plans import with_moves

PLACING = "tests/daemon/cluster_map/test_placing.py::"
KEEPING = "tests/daemon/shard/test_group_keeping.py::"
LAYOUT = "tests/daemon/cluster_map/test_layout_changes.py::"
PLANNER = "tests/daemon/cluster_map/test_planner.py::"
REPLACING = "tests/daemon/cluster_map/test_replacing.py::"
SYSTEM = "tests/daemon/cluster_map/test_system_members.py::"
MOVES = Sim(("node crash",), change=with_moves)

MUTANTS = (
    Mutant(
        "replica-id-used-again",
        "a node that gets a group again votes under the id under which it has forgotten its votes",
        (
            Change(
                "rafterd.cluster_map.layout_changes:_place_group",
                "known.get(node) or replica_id(node, version)",
                "node",
            ),
        ),
        Sim(("node crash", "partition"), lambda plan: plan.has_moves),
    ),
    Mutant(
        "votes-before-it-has-the-data",
        "a new replica takes the place of an old one before it has caught up",
        (
            Change(
                "rafterd.multiraft.reconciler:next_step",
                "if not promoted.keys() <= view.ready:",
                "if False:",
            ),
        ),
        Script((PLACING + "test_a_replica_that_is_down_does_not_replace_one_that_works",)),
    ),
    Mutant(
        "settled-by-a-deposed-leader",
        "who does not lead any more tells that the members are as wanted, by what it last knew",
        (
            Change(
                "rafterd.multiraft.engine.member_changes:confirm",
                "if mark in replica.changes:",
                "if True:",
            ),
        ),
        Script(
            (PLACING + "test_a_leader_that_was_deposed_does_not_report_a_move_that_it_did_not_see",)
        ),
    ),
    Mutant(
        "removed-replica-begins-anew",
        "a node that starts with an old map opens a replica again whose data it has removed",
        (
            Change(
                "rafterd.shard.group_keeping:_held",
                "0 if mark.is_gone else mark.replica",
                "mark.replica",
            ),
            Change(
                "rafterd.shard.group_keeping:GroupKeeper._settle",
                "(wanted == newest and is_gone)",
                "False",
            ),
        ),
        Script((KEEPING + "test_a_removed_replica_loses_its_data_and_never_returns",)),
    ),
    Mutant(
        "removed-by-an-old-map",
        "a node that starts with an old map removes a replica which that does not have yet",
        (
            Change(
                "rafterd.shard.group_keeping:GroupKeeper._wanted",
                "generation_of(held) > self.places.version",
                "False",
            ),
        ),
        Script((KEEPING + "test_a_returning_group_gets_a_new_replica_without_the_old_data",)),
    ),
    Mutant(
        "votes-before-the-snapshot-is-there",
        "a new replica to which a snapshot is on its way counts as one that has the data",
        (
            Change(
                "rafterd.multiraft.engine.member_changes:view_of",
                "progress.mode is ProgressMode.REPLICATE",
                "True",
            ),
        ),
        Script((REPLACING + "test_a_learner_that_awaits_a_snapshot_does_not_vote",)),
    ),
    Mutant(
        "leaves-before-the-new-one-votes",
        "the old replica goes in a change of its own, before the new one counts",
        (
            Change(
                "rafterd.multiraft.reconciler:next_step",
                "return assign(pending)",
                "return assign(dict(pending.items() - promoted.items()) or promoted)",
            ),
        ),
        Script((PLACING + "test_a_group_never_has_fewer_voters_than_before_and_after_a_move",)),
    ),
    Mutant(
        "settled-by-an-old-report",
        "a report on an earlier placement ends a later one",
        (
            Change(
                "rafterd.cluster_map.layout_changes:_group_settled",
                "placement.version != command.version",
                "False",
            ),
        ),
        Script((LAYOUT + "test_a_group_moves_to_a_replica_with_an_id_of_its_own",)),
    ),
    Mutant(
        "plan-outlives-the-map",
        "a plan goes on after somebody else has moved the group",
        (
            Change(
                "rafterd.cluster_map.planner:Planner.next_change",
                "if [*map(node_of, placement.replicas)] != [*move.before]:",
                "if False:",
            ),
        ),
        Script((PLANNER + "test_a_plan_is_discarded_when_a_group_moves_unexpectedly",)),
    ),
    Mutant(
        "data-of-a-replica-stay",
        "a node keeps log and snapshots of a group that has moved away",
        (
            Change(
                "rafterd.shard.group_keeping:GroupKeeper._settle",
                "await host.groups.remove_files(group)",
                "pass",
            ),
        ),
        MOVES,
    ),
    Mutant(
        "leader-that-leaves-keeps-the-group",
        "a leader whose replica is to move waits until somebody else leads",
        (
            Change(
                "rafterd.multiraft.reconciler:next_step",
                "return Step(successors=tuple(ready or staying))",
                "return WAIT",
            ),
        ),
        MOVES,
    ),
    Mutant(
        "replicas-go-to-nodes-that-leave",
        "a node that is to leave gets replicas as the others do",
        (
            Change(
                "rafterd.cluster_map.planner:_basis_of",
                "for node in serving_nodes(state)",
                "for node in state.nodes",
            ),
        ),
        MOVES,
    ),
    Mutant(
        "no-snapshot-for-a-new-member",
        "a member that the newest snapshot does not know waits until another happens to be due",
        (
            Change(
                "rafterd.multiraft.snapshot.sender:SnapshotSender._send",
                "self.take_snapshot(group)",
                "pass",
            ),
        ),
        MOVES,
    ),
    Mutant(
        "only-voter-cannot-leave",
        "the last voter of the system group waits for another one, which nobody makes vote",
        (
            Change(
                "rafterd.multiraft.reconciler:next_step",
                "return assign(promoted)",
                "return WAIT",
            ),
        ),
        Script((SYSTEM + "test_the_only_voter_leaves_when_another_votes",)),
    ),
)
