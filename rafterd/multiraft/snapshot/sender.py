"""Snapshots between this shard and others: sent to followers that lag, received and installed.

The raft message that announces a snapshot travels with it, over express, and is stepped only once
the snapshot is verified and durable here. If raft accepts it, the state machine recovers from the
snapshot on another thread, while the engine holds the messages that depend on it.
"""

import asyncio
import functools
import logging
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final, Protocol

from rafter_core import (
    NO_NODE,
    DecodeError,
    Message,
    MessageKind,
    Snapshot,
    messages_from_wire,
    messages_to_wire,
)
from rafter_core.log_event import LogEvent
from rafter_core.newer_data import is_newer_data
from rafter_storage.errors import CorruptionError, Damage, SnapshotCorrupted, StorageError
from rafter_storage.group_state import GroupChange
from rafter_storage.snapshot_reader import SnapshotInfo, SnapshotReader
from rafter_storage.snapshot_store import SnapshotStore
from rafter_transport.express.send_machine import Ending, TransferEnd
from rafter_transport.express.service import Transfer
from rafter_transport.express.snapshot_io import Run, Sink, SinkError, Source
from rafter_transport.payload import PayloadError, pack_item, unpack
from rafterd.multiraft.counters import Counter
from rafterd.multiraft.engine.discarding import discard_machine_of
from rafterd.multiraft.engine.engine import Engine
from rafterd.multiraft.engine.interfaces import Buggify, SnapshotHandler, never
from rafterd.multiraft.engine.raft_sender import ShardCounts
from rafterd.multiraft.engine.replica import LogPosition, Replica
from rafterd.multiraft.placement import node_of, shard_of_group
from rafterd.multiraft.snapshot.express_files import ExpressFiles
from rafterd.multiraft.snapshot.taker import IMAGE_NAME, SnapshotAbandoned, paced, record_snapshot

logger: Final = logging.getLogger(f"rafter.{__name__}")

PIECE_BYTES: Final = 16 << 10

RETRY_SECONDS = 3.0
"""How long after a failed transfer the next snapshot of the group is sent to that node. Raft asks
again with every heartbeat, and on a full disk the next transfer would fail as well."""

CLOSE_SECONDS = 1.0

CATCH_UP_SECONDS_MAX: Final = 1800.0
"""How long the log is kept after the transfer. A full disk ends that earlier."""
SILENT_SECONDS_MAX: Final = 10.0


def log_position(info: SnapshotInfo) -> LogPosition:
    """Return the position of a state machine that has recovered from this snapshot."""
    return LogPosition(info.index, info.term, info.membership_index)


class TransferService(Protocol):
    """The transfers of express, as the snapshot sender uses them; `Express` implements it."""

    def send(self, node: int, shard: int, group: int, message: bytes, source: Source) -> bool:
        """Send a snapshot; False if it is refused, and then the source stays the caller's."""

    def cancel(self, group: int, node: int) -> bool:
        """End a transfer to a node; False if there is none."""

    def cancel_receive(self, group: int) -> bool:
        """End a transfer to here; False if there is none."""

    def transfers(self) -> list[Transfer]:
        """Return the active and queued transfers."""


@dataclass(eq=False, repr=False, kw_only=True)
class SnapshotSender(SnapshotHandler):
    """Sends and installs snapshots for the engine, receives them from express. On the loop.

    `take_snapshot` schedules a snapshot of a group. `express` must be set before the first call.
    """

    engine: Engine
    store: SnapshotStore
    files: ExpressFiles
    shard_counts: ShardCounts
    take_snapshot: Callable[[int], object]
    run: Run
    now_seconds: Callable[[], float]
    loop: asyncio.AbstractEventLoop
    counters: memoryview
    on_fatal: Callable[[BaseException], None]
    buggify: Buggify = never

    def __post_init__(self) -> None:
        self.express: TransferService
        # By group and node: the term in which a transfer was begun, when the next one may be.
        self._terms: dict[tuple[int, int], int] = {}
        self._retry_at_seconds: dict[tuple[int, int], float] = {}
        # The error of the last transfer, so that repeated failures are logged once.
        self._told: dict[tuple[int, int], str] = {}
        self._installs: dict[int, asyncio.Task[None]] = {}
        self._catching_up = CatchingUp(self.engine.replicas, self.now_seconds)
        self._is_closed = False

    # Sending ----------------------------------------------------------------------------------

    def send(self, group: int, message: Message) -> None:
        """Send a snapshot, as the core asks, or report soon that none can be sent."""
        if not self._send(group, message):
            self.loop.call_soon(self._report, group, node_of(message.to), False)

    def _send(self, group: int, message: Message) -> bool:
        node = node_of(message.to)
        if self.now_seconds() < self._retry_at_seconds.get((group, node), 0.0):
            return False
        shards = self.shard_counts.shard_count(node)
        info = self._snapshot_to_send(group)
        if shards is None or info is None or self.buggify("courier.refusal"):
            return False
        if message.to not in info.membership.nodes:
            # It was taken before that node joined the group, which would receive all of it and not
            # install it.
            self.take_snapshot(group)
            return False
        # The core continues after the snapshot that it has asked for, which may be an older one.
        asked = 0 if message.snapshot is None else message.snapshot.index
        oldest = next((each for each in self.store.snapshots(group) if each.index == asked), info)
        message.snapshot = info.snapshot
        packed = pack_item(messages_to_wire([(group, message)]))
        source = self.files.source(info)
        if self.express.send(node, shard_of_group(group, shards), group, packed, source):
            self._terms[group, node] = message.term
            self._catching_up.begin(group, node, self.store.read(oldest))
            logger.log(
                logging.DEBUG if (group, node) in self._told else logging.INFO,
                LogEvent(
                    "snapshot transfer started",
                    group=group, peer=node, index=info.index, bytes=info.manifest.size_bytes,
                ),
            )  # fmt: skip
            return True
        source.close()
        return False

    def _snapshot_to_send(self, group: int) -> SnapshotInfo | None:
        """Return the newest valid snapshot of the replica's state.

        The core asks for the snapshot that the log names. That may have proved damaged, or a crash
        may have kept the log from naming a newer one.
        """
        index = self.engine.replicas[group].snapshot_index
        found = [info for info in self.store.snapshots(group) if info.index <= index]
        return found[-1] if found else None

    def sent(self, group: int, node: int, outcome: TransferEnd) -> None:
        """Record how a transfer has ended; express calls it once for each."""
        key = group, node
        is_ok = outcome.ending is Ending.FINISHED
        self._terms.pop(key, None)
        self._retry_at_seconds.pop(key, None)
        if is_ok:
            self.counters[Counter.SNAPSHOTS_SENT_TOTAL] += 1
            self._told.pop(key, None)
            logger.info(LogEvent("snapshot transfer finished", group=group, peer=node))
        else:
            self._catching_up.end(group, node)
            if outcome.ending is not Ending.PEER_GONE:
                # Raft sends nothing to a node that is gone until that node is heard again.
                self._retry_at_seconds[key] = self.now_seconds() + RETRY_SECONDS
            self.counters[Counter.SNAPSHOTS_UNSENT_TOTAL] += 1
            logger.log(
                logging.DEBUG if self._told.get(key) == outcome.reason else logging.WARNING,
                LogEvent("snapshot transfer failed", group=group, peer=node, reason=outcome.reason),
            )
            self._told[key] = outcome.reason
        self._report(group, node, is_ok)

    def _report(self, group: int, node: int, is_ok: bool) -> None:
        self.engine.report_snapshot(group, node, is_ok=is_ok)

    def poll(self) -> None:
        """End transfers of deposed leaders. Called several times a second.

        Their messages would be ignored in the end, and their transfers block those of the new
        leader.
        """
        self._catching_up.poll()
        for transfer in self.express.transfers():
            group, node = transfer.group, transfer.node
            replica = self.engine.replicas.get(group)
            if transfer.is_sent:
                term = self._terms.get((group, node))
                if replica is None or not replica.is_leader or replica.node.term != term:
                    self.express.cancel(group, node)
            elif replica is None or replica.leader not in (NO_NODE, node):
                self.express.cancel_receive(group)

    # Receiving and installing -----------------------------------------------------------------

    def open_sink(self, group: int, manifest: bytes) -> Sink:
        """Accept a snapshot that another shard offers, or raise SinkError."""
        replica = self.engine.replicas.get(group)
        if replica is None:
            raise SinkError("refused", f"group {group} has no replica that is served here")
        if replica.is_installing:
            raise SinkError("busy", f"group {group} is installing an earlier snapshot")
        # A library node may have another group with this number than the sender.
        receiver = 0 if replica.admitted is None else replica.node.node_id
        return self.files.sink(group, manifest, receiver)

    def received(self, group: int, node: int, packed: bytes) -> None:
        """Pass a snapshot's message to the core, once the snapshot is durable."""
        replica = self.engine.replicas.get(group)
        if replica is None:
            return
        try:
            message = self._decode(group, node, packed)
        except (PayloadError, DecodeError) as error:
            logger.error(
                LogEvent("snapshot message unreadable", group=group, peer=node, error=error)
            )
            return
        self.counters[Counter.SNAPSHOTS_RECEIVED_TOTAL] += 1
        try:
            shards = self.shard_counts.shard_count(node) or 1
            self.engine.step(replica, message, shard_of_group(group, shards))
        except Exception as error:  # noqa: BLE001 - a broken invariant stops the shard
            self.on_fatal(error)
            return
        assert message.snapshot is not None, "that has been checked"
        if replica.node.commit < message.snapshot.index:
            # Raft has ignored the message of a deposed leader. The new leader may send an older
            # snapshot, which the store would refuse beside this one.
            self._set_aside(group, message.snapshot)

    def _decode(self, group: int, node: int, packed: bytes) -> Message:
        """Decode a message; raise DecodeError if it does not fit its sender and its snapshot."""
        (named, message), *others = messages_from_wire(unpack(packed))
        if others:
            raise DecodeError("is more than one")
        if message.kind is not MessageKind.SNAPSHOT or message.snapshot is None:
            raise DecodeError(f"is a {message.kind.name}")
        if named != group or node_of(message.sender) != node:
            raise DecodeError(f"speaks of group {named} in the name of node {message.sender}")
        if not any(info.snapshot == message.snapshot for info in self.store.snapshots(group)):
            raise DecodeError(f"speaks of {message.snapshot}, which has not come with it")
        return message

    def _set_aside(self, group: int, snapshot: Snapshot) -> None:
        for info in self.store.snapshots(group):
            if info.snapshot == snapshot:
                set_aside(self.store, info)

    def install(self, replica: Replica, snapshot: Snapshot) -> None:
        """Let the state machine recover from a snapshot that `received` has announced."""
        group = replica.group
        (info,) = [info for info in self.store.snapshots(group) if info.snapshot == snapshot]
        # The reader keeps the snapshot on disk until it is closed.
        reader = self.store.read(info)
        task = self.loop.create_task(self._install(replica, reader, self._installs.get(group)))
        self._installs[group] = task
        task.add_done_callback(functools.partial(self._installed, group))

    def installing(self) -> list[int]:
        """Return the groups that are installing a snapshot."""
        return [*self._installs]

    async def _install(
        self, replica: Replica, reader: SnapshotReader, earlier: "asyncio.Task[None] | None"
    ) -> None:
        info = reader.info
        try:
            if earlier is not None:
                await asyncio.wait((earlier,))
            if replica.is_condemned or replica.installing_index != info.index:
                return
            is_there = await self._recover(replica, reader)
        finally:
            reader.close()
        if replica.is_condemned:  # the machine may have got its new state after it was freed
            discard_machine_of(replica)
        if is_there:
            self.engine.snapshot_installed(replica, log_position(info))
            change = GroupChange(
                info.group,
                membership=(info.membership_index, info.membership),
                snapshot=(info.index, info.term),
            )
            await record_snapshot(change, engine=self.engine, store=self.store, run=self.run)

    async def _recover(self, replica: Replica, reader: SnapshotReader) -> bool:
        """Let a state machine recover; return False if it has not, and the group is dealt with."""
        info, machine = reader.info, replica.machine
        chunks = self._checking(paced_snapshot(reader))
        started_seconds = self.now_seconds()
        try:
            # Optional, so that two states are never in memory. A failure ends the replica.
            if hasattr(machine, "drop_keys"):
                await self.run(machine.drop_keys)
            await self.run(lambda: machine.recover_from_snapshot(chunks))
        except SnapshotAbandoned:
            return False
        except SnapshotCorrupted as error:
            self.store.mark_damaged(info, error.damage)
            # The log starts after this snapshot, so the group cannot recover from the log.
            self.engine.condemn(replica, CorruptionError(error.damage, replica.group))
            return False
        except (StorageError, MemoryError):
            raise
        except Exception as error:
            if is_newer_data(error):
                raise
            # The other groups go on.
            logger.exception(LogEvent("snapshot not usable", group=info.group, path=info.path))
            damage = Damage(info.path, 0, f"the state machine rejects it: {error}")
            self.engine.condemn(replica, CorruptionError(damage, replica.group))
            return False
        self.counters[Counter.SNAPSHOTS_INSTALLED_TOTAL] += 1
        seconds = round(self.now_seconds() - started_seconds, 1)
        logger.info(
            LogEvent(
                "snapshot installed",
                group=info.group, index=info.index, bytes=info.manifest.size_bytes, seconds=seconds,
            )
        )  # fmt: skip
        return True

    def _installed(self, group: int, task: "asyncio.Task[None]") -> None:
        if self._installs.get(group) is task:
            del self._installs[group]
        error = None if task.cancelled() else task.exception()
        if error is not None:
            self.on_fatal(error)

    def _checking(self, chunks: Iterator[bytes]) -> Iterator[bytes]:
        for chunk in chunks:
            if self._is_closed:
                raise SnapshotAbandoned
            yield chunk

    async def close(self) -> None:
        """Abort the installations in progress: the next start recovers from their snapshots."""
        self._is_closed = True
        self._catching_up.close()
        tasks = [*self._installs.values()]
        if tasks:
            # Tasks may wait for the log, which is not written any more.
            await asyncio.wait(tasks, timeout=CLOSE_SECONDS)
            for task in tasks:
                task.cancel()


def set_aside(store: SnapshotStore, info: SnapshotInfo) -> None:
    """Stop using a snapshot that was received but never installed.

    It stays on disk until the log has passed it.
    """
    store.mark_damaged(info, Damage(info.path, 0, "it was received but not installed"))


def paced_snapshot(reader: SnapshotReader) -> Iterator[bytes]:
    """Return a snapshot in short chunks, so that a background thread yields often."""
    return paced(
        chunk[begin : begin + PIECE_BYTES]
        for chunk in reader.chunks(IMAGE_NAME)
        for begin in range(0, len(chunk), PIECE_BYTES)
    )


@dataclass
class _Follower:
    leader: Replica
    reader: SnapshotReader
    since_seconds: float
    heard_seconds: float


class CatchingUp:
    """Keeps a leader's log for the followers that catch up from a snapshot. On the shard's loop.

    The log is never compacted beyond a snapshot with an open reader. So the snapshot stays open
    while its receiver restores it and fetches the entries after it. Otherwise a follower that is
    slower than two snapshots would need the next one each time.
    """

    def __init__(self, replicas: Mapping[int, Replica], now_seconds: Callable[[], float]) -> None:
        self._replicas = replicas
        self._now_seconds = now_seconds
        self._followers: dict[tuple[int, int], _Follower] = {}

    def begin(self, group: int, node: int, reader: SnapshotReader) -> None:
        """Keep a snapshot open that is being sent to a node."""
        self.end(group, node)
        now_seconds = self._now_seconds()
        follower = _Follower(self._replicas[group], reader, now_seconds, now_seconds)
        self._followers[group, node] = follower

    def end(self, group: int, node: int) -> None:
        """Keep nothing more for a node."""
        if follower := self._followers.pop((group, node), None):
            follower.reader.close()

    def poll(self) -> None:
        """Release what is no longer needed. Call it several times a second."""
        now_seconds = self._now_seconds()
        for (group, node), follower in [*self._followers.items()]:
            leader = follower.leader
            progress = leader.node.status().progress.get(leader.id_on(node))
            if progress is not None and progress.recent_active:
                follower.heard_seconds = now_seconds
            if progress is not None and progress.pending_snapshot:
                follower.since_seconds = now_seconds
            if (
                progress is None
                or leader.is_condemned
                or progress.match >= leader.snapshot_index
                or now_seconds > follower.heard_seconds + SILENT_SECONDS_MAX
                or now_seconds > follower.since_seconds + CATCH_UP_SECONDS_MAX
            ):
                self.end(group, node)

    def close(self) -> None:
        """Release all snapshots."""
        for key in [*self._followers]:
            self.end(*key)
