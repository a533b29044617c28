"""Cluster maps in known states, and the commands that produce them."""

from __future__ import annotations

from rafter_core.state_machine import Update
from rafter_kv.slot_table import initial_table
from rafterd.cluster_map.layout import LayoutCommand
from rafterd.cluster_map.layout_changes import change_layout
from rafterd.cluster_map.machine import ClusterMapMachine
from rafterd.cluster_map.records import (
    Command,
    CreateMap,
    GroupRecord,
    MapState,
    NodeRecord,
    RaiseLevel,
    pack_command,
)
from rafterd.cluster_map.sharding import (
    CreateGroups,
    Goal,
    SetAutomatic,
    SpreadSlots,
    StartMigration,
)
from rafterd.config.loading import load_config
from rafterd.config.schema import Config

SPLIT = initial_table(1).with_moved(1, range(10), 2)
CREATE = CreateGroups(2, [[3, 1, 2]])
START = StartMigration(1, 2, SPLIT.pack())
SPREAD = SpreadSlots(2)


def do(state: MapState, *commands: LayoutCommand) -> MapState:
    """Apply commands as the machine does; none may be refused."""
    for command in commands:
        after = change_layout(state, command)
        assert isinstance(after, MapState), after
        state = after if after == state else after._replace(version=state.version + 1)
    return state


def after(state: MapState, *commands: Command) -> MapState:
    machine = ClusterMapMachine(state)
    for command in commands:
        assert machine.update([Update(0, pack_command(command), None)]) == [None]
    return machine.state


def founded(nodes: int = 3, level: int = 2) -> MapState:
    records = [NodeRecord(node, 100 + node, "host", node) for node in range(1, nodes + 1)]
    create = CreateMap(records, [GroupRecord(1, 0, 16383, [2, 3, 1])])
    return after(MapState(), create, RaiseLevel(level))


def migrating(goal: Goal | SetAutomatic = SPREAD) -> MapState:
    return after(founded(), goal, CREATE, START)


def make_config(nodes: int = 2) -> Config:
    initial = ",".join(f"{n}@10.0.0.{n}:17379" for n in range(1, nodes + 1))
    overrides = {
        "cluster.initial": initial, "cluster.groups": "2", "peer.listen": "10.0.0.1:17379",
        "peer.insecure": "true",
    }  # fmt: skip
    return load_config(overrides=overrides).config
