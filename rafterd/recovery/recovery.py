"""Reads a stopped node's groups, and writes the logs of a single-node cluster.

The new logs are written beside the old ones, and take effect when the identity is replaced. So an
interrupted recovery is atomic.
"""

from __future__ import annotations

import contextlib
import datetime as dt
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec

from rafter_core.membership import Membership
from rafter_kv.slot_table import initial_table
from rafter_storage.data_directory import (
    IDENTITY_NAME,
    RECOVERY_NAME,
    RECOVERY_TEMPORARY_NAME,
    DataDirectory,
    shard_directory,
)
from rafter_storage.errors import DataDirectoryError
from rafter_storage.file_system import REAL_FILE_SYSTEM, FileSystem, replace_file
from rafter_storage.identity import Identity, check_identity
from rafter_storage.layout_writer import GroupCopy, LayoutWriter
from rafter_storage.replica_marks import ReplicaMark, ReplicaMarks
from rafter_storage.runs import begin_run
from rafter_storage.salvage import Salvaged, absent, salvage
from rafter_storage.segment import draw_seed
from rafter_storage.shard_count import remove_other_layouts
from rafter_storage.snapshot_store import SnapshotStore
from rafterd.cluster_map.records import MapState, create_map_command
from rafterd.config.schema import Config
from rafterd.multiraft.placement import SYSTEM_GROUP, shard_of_group
from rafterd.multiraft.repair.sole_member import (
    install_layout,
    membership_at_end,
    rewritten,
    without_others,
)
from rafterd.recovery.holdings import may_have_migrated, read_holding
from rafterd.recovery.slot_plan import SlotPlan
from rafterd.recovery.sole_member import (
    AloneMap,
    ForcedSlots,
    map_at_end,
    own_replica,
)
from rafterd.shard.spare_map import load_spare
from rafterd.shard.startup import initial_membership
from rafterd.supervisor.node_identity import identity_from_config


class FoundGroup(NamedTuple):
    """The stored data of a group, and its membership after the last entry.

    `own_id` is the id in raft of the replica that the files belong to, 0 if it is gone.
    `membership` is None for a group that the map does not know, since that has the initial members.
    """

    salvaged: Salvaged
    membership: Membership | None
    own_id: int

    @property
    def group(self) -> int:
        return self.salvaged.group


class _Report(msgspec.Struct, omit_defaults=True):
    """The human-readable `recovery` file, which lists findings and actions."""

    recovered: str
    given_up: list[int]
    groups: list[dict[str, int | str]]
    slot_table: str = ""
    slot_losses: list[str] = []


class Recovery:
    """The locked data of a stopped node. Created by `open_recovery`.

    `groups` has every group of the cluster in ascending order, also those that are not here.
    `others` are the other nodes, as far as they are known here. `slots` is None if no slot has
    ever begun to migrate.
    """

    def __init__(
        self,
        config: Config,
        directory: DataDirectory,
        identity: Identity,
        writer: LayoutWriter,
        target: Identity,
        groups: list[FoundGroup],
        state: MapState,
        slots: SlotPlan | None,
        live_bytes: int,
    ) -> None:
        self.groups = groups
        self._map = state
        self.slots = slots
        nodes = [*self._map.nodes.values()] or create_map_command(config).nodes
        self.others = [record for record in nodes if record.node != config.node.id]
        self._config = config
        self._directory = directory
        self._identity = identity
        self._writer = writer
        self._target = target
        self._live_bytes = live_bytes

    @property
    def is_alone(self) -> bool:
        """Whether this node is the only member of all groups already, and none is damaged."""
        return all(
            found.membership == Membership((found.own_id,)) and not found.salvaged.damages
            for found in self.groups
        )

    def run(self) -> None:
        """Make this node the only member of all groups; durable on return.

        Raises CannotRecover, `StorageError` and `OSError`. Then the node has its old logs, or the
        new ones if the identity was replaced and an error came after that.
        """
        node, target = self._config.node.id, self._target
        plan, forced = self.slots, None
        if plan is not None:
            forced = ForcedSlots(plan.table, self.groups[-1].group, target.incarnation)
        system, spare = self.groups[SYSTEM_GROUP].salvaged, None
        if system.damages or not self._map.settings.version:
            path = shard_directory(self._directory.path, self._identity.layout, 0)
            spare = load_spare(path, self._directory.files)
        level = 0 if spare is None else spare.feature_level
        after = AloneMap(self._map, self._config, slots=forced, spare_level=level)
        if spare is not None:
            after.keep_settings(spare.settings)
        after.disown_archives()
        replicas: dict[int, int] = {}
        shards: list[list[GroupCopy]] = [[] for _ in range(target.shards)]
        for found in self.groups:
            own_id = own_replica(after.state, found.group, node)
            if own_id != found.own_id:
                replicas[found.group] = own_id
            if found.membership is None:
                guessed = initial_membership(
                    self._config, found.group, after.state.sharding.created
                )
                membership = membership_at_end(found.salvaged, guessed)
                proposals = without_others(membership, own_id, guessed.nodes)
            else:
                proposals = without_others(found.membership, own_id)
            if found.group == SYSTEM_GROUP:
                proposals += after.proposals
            elif plan is not None:
                proposals += plan.proposals(found.group)
            shard = shards[shard_of_group(found.group, target.shards)]
            shard.append(rewritten(found.salvaged, own_id, proposals))
        with install_layout(self._directory, target):
            self._writer.write(shards, self._live_bytes)
            self._write_report()
            # Such a replica is newer than the old map, and no member of anything there.
            marks = ReplicaMarks(self._directory.path, self._directory.files)
            for group, own_id in replicas.items():
                marks.store(group, ReplicaMark(own_id, is_gone=False))
        begin_run(self._directory.files, self._directory.path, is_recovered=True)

    def _write_report(self) -> None:
        groups: list[dict[str, int | str]] = []
        for salvaged, _, _ in self.groups:
            facts: dict[str, int | str] = {
                "group": salvaged.group,
                "last_term": salvaged.last_term,
                "last_index": salvaged.log.last_index(),
                "committed": salvaged.hard_state.commit,
            }
            if salvaged.damages:
                facts["damage"] = str(salvaged.damages[0])
            groups.append(facts)
        others = [record.node for record in self.others]
        report = _Report(self._target.recovered, others, groups)
        if self.slots is not None:
            report.slot_table = self.slots.table.pack().decode()
            report.slot_losses = self.slots.losses
        directory = self._directory
        replace_file(
            directory.files,
            directory.path / RECOVERY_NAME,
            directory.path / RECOVERY_TEMPORARY_NAME,
            msgspec.json.format(msgspec.json.encode(report), indent=1) + b"\n",
        )


@contextlib.contextmanager
def open_recovery(
    config: Config,
    path: Path,
    now: dt.datetime,
    files: FileSystem = REAL_FILE_SYSTEM,
    draw: Callable[[], int] = draw_seed,
) -> Iterator[Recovery]:
    """Lock and read a stopped node's data. `path` must not be a symbolic link.

    Changes only what a normal start would, such as truncating a torn tail. `draw` returns the seeds
    of new segments. Raises `StorageError`, CannotRecover, and `OtherIdentityError` for the data of
    another node.
    """
    if files.status(path / IDENTITY_NAME) is None:
        raise DataDirectoryError(f"{path} contains no node data")
    with contextlib.ExitStack() as stack:
        directory = DataDirectory.acquire(path, files=files)
        stack.callback(directory.release)
        identity = check_identity(directory, identity_from_config(config))
        if identity is None or not identity.shards:
            raise DataDirectoryError(f"{path} has no logs yet: there is nothing to recover")
        remove_other_layouts(directory, identity.layout)
        target = identity._replace(
            layout=identity.layout + 1, recovered=now.isoformat(timespec="seconds")
        )
        writer = LayoutWriter(directory, target, config.storage.segment_bytes, lambda _: None, draw)
        managers = [
            writer.open_log(identity.layout, shard, stack) for shard in range(identity.shards)
        ]
        snapshots = SnapshotStore(directory.snapshots_directory, files=files)
        snapshots.open()
        marks = ReplicaMarks(path, files)

        def find(group: int, created: Sequence[Sequence[int]]) -> FoundGroup:
            mark = marks.find(group) or ReplicaMark(config.node.id, is_gone=False)
            manager = managers[shard_of_group(group, len(managers))]
            salvaged = absent(group) if mark.is_gone else salvage(manager, snapshots, group)
            membership = None
            if group <= config.cluster.groups + len(created):
                membership = membership_at_end(salvaged, initial_membership(config, group, created))
            return FoundGroup(salvaged, membership, 0 if mark.is_gone else mark.replica)

        groups = [find(SYSTEM_GROUP, ())]
        state = map_at_end(groups[SYSTEM_GROUP].salvaged, files)
        created = state.sharding.created
        stored = [group for each in managers for group in (*each.groups(), *each.damaged)]
        last = max([config.cluster.groups + len(created), *stored, *snapshots.groups()])
        groups += [find(group, created) for group in range(1, last + 1)]
        slots = _plan_slots(config, state, [found.salvaged for found in groups[1:]], files)
        if slots is not None:
            groups += [find(group, created) for group in range(last + 1, slots.groups + 1)]
        live_bytes = sum(manager.statistics().live_bytes for manager in managers)
        yield Recovery(
            config, directory, identity, writer, target, groups, state, slots, live_bytes
        )


def _plan_slots(
    config: Config, state: MapState, groups: list[Salvaged], files: FileSystem
) -> SlotPlan | None:
    """Replay the data groups one by one, if this node has any record of a migration."""
    count, sharding = config.cluster.groups, state.sharding
    is_resharded = sharding.version or len(groups) > count
    if not (is_resharded or any(may_have_migrated(each, files) for each in groups)):
        return None
    founding = initial_table(count)
    holdings = {
        each.group: read_holding(each, founding, state.feature_level, files)
        for each in groups
        if not each.is_empty
    }
    return SlotPlan(holdings, sharding.slot_table(count), sharding.number)
