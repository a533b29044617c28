"""The members of the system group: every node of the cluster, once it has joined.

An odd number of them vote, at most seven: more would make the group slower and hardly safer. The
voters are spread over the zones, and fewer vote if only that survives the loss of a zone. They
change in one step, so that no configuration in between is more fragile.

Drained nodes do not vote, since operators expect that their loss does no harm. Only beside two
serving nodes one of them is the third voter: then the group survives the loss of any one.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from rafter_kv.replica_placement.zones import choose_voters, survives_zone_loss
from rafterd.cluster_map.layout import ForgetNode, Stage
from rafterd.cluster_map.layout_changes import groups_on, placement_of, zones_of
from rafterd.cluster_map.places import drained_in
from rafterd.cluster_map.records import MapState
from rafterd.multiraft.engine.member_changes import ChooseSuccessor, take_step, transfer, view_of
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.placement import SYSTEM_GROUP, node_of
from rafterd.multiraft.reconciler import LEARNER, NOTHING, VOTER, View, next_step

SYSTEM_VOTERS_MAX = 7


def advance_system_members(
    replica: Replica,
    state: MapState,
    lost: Collection[int] = (),
    *,
    choose: ChooseSuccessor,
    keeps_voters: bool = False,
) -> ForgetNode | None:
    """As the leader, take the next step; return a node that has left, for the map to forget.

    `lost` nodes give up their votes if others can take them. With `keeps_voters`, nodes only join
    and leave.
    """
    view = view_of(replica)
    if view is None or state.replacements or not state.groups:
        return None
    members = view.members
    leaving = {
        node
        for node, plan in state.layout.plans.items()
        if plan.stage is Stage.REMOVING and not groups_on(state, node)
    }
    for node in sorted(leaving.difference(map(node_of, members.nodes))):
        return ForgetNode(node)
    placement = placement_of(state, SYSTEM_GROUP)
    wanted = {placement.replica_on(node) for node in state.nodes.keys() - leaving}
    gone = [item for item in members.nodes if item not in wanted]
    drained = drained_in(state.layout.plans.values())
    staying = sorted(
        (item for item in members.nodes if item in wanted),
        key=lambda item: (
            node_of(item) in drained,
            item != view.leader,
            node_of(item) in lost,
            item in members.learners,
        ),
    )
    available = [item for item in staying if item in members.voters or item in view.ready]
    joined = [
        item
        for item in sorted(wanted.difference(members.nodes, placement.leaving))
        if state.nodes[node_of(item)].incarnation
    ]
    by_node = zones_of(state)
    zones = {item: by_node[node_of(item)] for item in staying}
    best = _choose(view, staying, zones, drained)
    chosen = best if available == staying else _choose(view, available, zones, drained)
    roles: dict[int, str] = {}
    if not gone:
        if joined:
            roles = {joined[0]: LEARNER}
        elif not keeps_voters and {*best} != {*members.voters}:
            roles = _roles(view, chosen, staying)
    elif gone[0] == view.leader:
        # The learner gets its vote only if no voter that stays is ready to lead.
        spare = [item for item in available if item in members.learners]
        roles = dict.fromkeys(gone, NOTHING) | dict.fromkeys(spare[:1], VOTER)
    elif gone[0] in members.learners:
        roles = {gone[0]: NOTHING}
    elif _strength(chosen, zones) >= min(_strength(best, zones), _strength(members.voters, zones)):
        # A learner takes over the vote in the same change, or the next failure could be fatal.
        roles = {gone[0]: NOTHING} | _roles(view, chosen, staying)
    step = next_step(view, roles)
    if step is not None and step.successors:
        transfer(replica, choose(replica, step.successors))
    else:
        take_step(replica, step)
    return None


def _choose(view: View, members: list[int], zones: dict[int, str], drained: set[int]) -> list[int]:
    """Return the best voters. An even number of them stays, unless the zones forbid it.

    The drained nodes are the last of `members`.
    """
    serving = sum(node_of(item) not in drained for item in members)
    if serving:
        members = members[: 3 if serving == 2 else serving]
    voting = len({*members}.intersection(view.members.voters))
    return choose_voters(members, zones, max(voting, _voters_wanted(len(members))))


def _roles(view: View, chosen: list[int], staying: list[int]) -> dict[int, str]:
    """Return the roles that make these the voters; none if that would risk the quorum."""
    demoted = [item for item in view.members.voters if item in staying and item not in chosen]
    if not view.ready.isdisjoint(demoted) and not {*chosen} <= view.ready:
        return {}
    return dict.fromkeys(chosen, VOTER) | dict.fromkeys(demoted, LEARNER)


def _strength(voters: Sequence[int], zones: dict[int, str]) -> tuple[bool, int]:
    """Return whether voters survive the loss of a zone, and that of how many nodes."""
    return survives_zone_loss(voters, zones), (len(voters) - 1) // 2


def _voters_wanted(nodes: int) -> int:
    """Return the number of voters. It is odd, since one more would tolerate no more failures."""
    return min(SYSTEM_VOTERS_MAX, nodes - 1 + nodes % 2)
