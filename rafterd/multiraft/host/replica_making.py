"""Making a replica at the start of a shard: state machine from a snapshot, core over the log."""

import random
from collections.abc import Callable
from typing import Generic, NamedTuple, TypeVar

from rafter_core import Membership, RawNode, StateMachine
from rafter_storage.group_log import GroupLog
from rafter_storage.segment_manager import SegmentManager
from rafter_storage.snapshot_store import SnapshotStore
from rafterd.multiraft.engine.replica import LeaderListener, Replica
from rafterd.multiraft.host.component_configs import core_config
from rafterd.multiraft.settings import HostConfig
from rafterd.multiraft.snapshot.service import WrongProgram, recover

Machine = TypeVar("Machine", bound=StateMachine)


class Unservable(Exception):
    """A group cannot be served here; the text says why."""


class RecoveredReplica(NamedTuple, Generic[Machine]):
    """A replica that is ready for the engine, with its state machine and log."""

    replica: Replica
    machine: Machine
    log: GroupLog


def make_replica(
    config: HostConfig,
    group: int,
    initial: Membership,
    *,
    own_id: int,
    store: SegmentManager,
    snapshot_store: SnapshotStore,
    make_machine: Callable[[], Machine],
    words: memoryview,
    on_leader: LeaderListener,
    progress: Callable[[], None],
    generator: random.Random,
) -> RecoveredReplica[Machine]:
    """Recover a group's state machine and put a replica on it.

    `initial` is the configuration until the log knows another one. `own_id` is the id of the
    replica in raft. `progress` is called while a
    snapshot is read; `generator` draws the election timeouts. Raises Unservable, and StorageError
    as `recover` does.
    """
    damage = store.damage_of(group)
    if damage is not None:
        raise Unservable(f"its log is damaged: {damage}")
    log = store.group_log(group, initial)
    try:
        recovered = recover(snapshot_store, log, make_machine, progress)
    except WrongProgram as error:
        raise Unservable(str(error)) from error
    if recovered is None:
        raise Unservable(
            f"its log begins at index {log.first_index()}, and no valid snapshot "
            "covers the earlier entries"
        )
    machine, position, membership, machine_index = recovered
    if machine_index > log.last_index():
        machine.close()
        raise Unservable(
            f"its state machine has the entries up to {machine_index}, and the log ends at "
            f"{log.last_index()}: the log was lost"
        )
    log = store.group_log(group, initial, position.index, membership)
    hard_state, _ = log.initial_state()
    is_eager = bool(getattr(machine, "has_waiters", False))
    node = RawNode(
        core_config(config, own_id, position.index, eager_commit=is_eager), log, generator
    )
    replica = Replica(group, node, machine, hard_state, words, on_leader, position, machine_index)
    return RecoveredReplica(replica, machine, log)
