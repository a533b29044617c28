"""The map that a node uses at its start: it includes log entries that may not be committed."""

import logging
from collections.abc import Iterator

from msgspec.structs import replace

from rafter_core import Entry, EntryKind
from rafter_core.features import LAYOUT_LEVEL
from rafter_core.log_event import LogEvent
from rafter_core.state_machine import Update
from rafter_storage.errors import CorruptionError
from rafter_storage.group_log import GroupLog
from rafterd.cluster_map.layout import AS_FOUNDED
from rafterd.cluster_map.machine import ClusterMapMachine
from rafterd.cluster_map.records import MapState, NodeRecord
from rafterd.multiraft.placement import SYSTEM_GROUP

logger = logging.getLogger(f"rafter.{__name__}")

PAGE_BYTES = 1
"""Read one record at a time: a damaged record then costs no other record."""


def map_at_log_end(state: MapState, log: GroupLog, applied: int, commit: int) -> MapState:
    """Return `state` after all log entries after index `applied`, committed or not.

    A node that starts knows only that the entries up to `commit` are committed. A later entry may
    be committed too, and may exclude an incarnation that this node must then refuse. So all entries
    count, with exceptions: an entry after `commit` does not admit another incarnation of a node,
    raise the feature level, create a group or move slots. Each node keeps the first incarnation
    that is found from `commit` on.
    """
    machine = ClusterMapMachine(state)
    committed = state
    first: dict[int, NodeRecord] = {}
    _keep_first(first, state)
    for entry in _entries(log, applied + 1):
        machine.update([Update(entry.index, entry.payload, None)])
        if entry.index <= commit:
            first.clear()
            committed = machine.state
        _keep_first(first, machine.state)
    level = committed.feature_level
    if machine.state.layout != AS_FOUNDED:
        # Its changes are proposed only when the level is committed.
        level = max(level, LAYOUT_LEVEL)
    nodes = dict(machine.state.nodes)
    nodes |= {
        node: record for node, record in first.items()
        if node in nodes and record.incarnation != nodes[node].incarnation
    }  # fmt: skip
    groups = committed.groups or machine.state.groups
    # A deleted user must not return. With the committed version, any later one replaces this.
    settings = replace(committed.settings, document=machine.state.settings.document)
    return machine.state._replace(
        nodes=nodes,
        groups=groups,
        feature_level=level,
        sharding=committed.sharding,
        settings=settings,
    )


def _keep_first(first: dict[int, NodeRecord], state: MapState) -> None:
    for node, record in state.nodes.items():
        if record.incarnation:
            first.setdefault(node, record)


def _entries(log: GroupLog, index: int) -> Iterator[Entry]:
    """Yield the entries for the state machine from `index` on, up to the first damaged record."""
    try:
        while index <= log.last_index():
            for entry in log.entries(index, log.last_index() + 1, PAGE_BYTES):
                if entry.kind is EntryKind.NORMAL:
                    yield entry
                index = entry.index + 1
    except CorruptionError as error:
        # The engine takes the group out of service when it reads this record.
        logger.error(LogEvent("log is damaged", group=SYSTEM_GROUP, error=error))
