"""The steps in which a simulated cluster changes its nodes and replicas, as its map shows them.

A campaign counts how often each fault has struck during each of them.
"""

from __future__ import annotations

from collections.abc import Iterator

from rafterd.cluster_map.layout import Stage
from rafterd.cluster_map.layout_changes import groups_on
from rafterd.cluster_map.records import MapState, Phase
from rafterd.multiraft.placement import generation_of

JOINING = "a node joins"
FILLING = "a replica is added"
MOVING = "a replica moves"
SHRINKING = "a replica is taken away"
DRAINING = "a node is drained"
REMOVING = "a node is removed"
GIVING_UP = "a lost node is given up"
REPLACING = "a lost node is replaced"

STEPS = (JOINING, FILLING, MOVING, SHRINKING, DRAINING, REMOVING, GIVING_UP, REPLACING)


def in_flight(state: MapState) -> set[str]:
    """Return the steps that a map has begun and not ended."""
    return {*_of_nodes(state), *_of_replicas(state)}


def _of_nodes(state: MapState) -> Iterator[str]:
    newest = state.nodes.get(state.layout.last_node)
    if newest is not None and not newest.incarnation and newest.node not in state.replacements:
        yield JOINING
    for node, plan in state.layout.plans.items():
        if plan.stage is Stage.REMOVING:
            yield REMOVING
        elif plan.stage is Stage.DRAINING and groups_on(state, node):
            yield DRAINING
    for item in state.replacements.values():
        yield GIVING_UP if item.phase is Phase.LEAVING else REPLACING


def _of_replicas(state: MapState) -> Iterator[str]:
    for placement in state.layout.placements.values():
        if placement.is_settled:
            continue
        if any(generation_of(item) == placement.version for item in placement.replicas):
            yield MOVING if placement.leaving else FILLING
        else:
            yield SHRINKING
