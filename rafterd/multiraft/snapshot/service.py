"""Stores, takes, sends, receives and installs one shard's snapshots."""

import asyncio
import logging
import random
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final, Generic, NamedTuple, TypeVar

from rafter_core import Membership, StateMachine
from rafter_core.log_event import LogEvent
from rafter_core.newer_data import is_newer_data
from rafter_storage.data_directory import snapshots_directory
from rafter_storage.errors import Damage, SnapshotCorrupted, StorageError
from rafter_storage.file_system import FileSystem
from rafter_storage.group_log import GroupLog
from rafter_storage.segment_manager import SegmentManager
from rafter_storage.snapshot_reader import SnapshotInfo
from rafter_storage.snapshot_store import SnapshotStore
from rafter_transport.exchanger import Exchanger
from rafter_transport.express.context import Throttle
from rafter_transport.express.service import Express
from rafter_transport.handshake import Hello, Lane
from rafter_transport.limits import Limits
from rafter_transport.registry import Registry
from rafter_transport.tls import PeerTls
from rafterd.multiraft.counters import Counter, GroupCounter
from rafterd.multiraft.engine.engine import Engine
from rafterd.multiraft.engine.environment import Environment
from rafterd.multiraft.engine.replica import LOG_START, LogPosition, Replica
from rafterd.multiraft.settings import SHARDS_MAX, HostConfig, SnapshotSection
from rafterd.multiraft.snapshot.express_files import ExpressFiles
from rafterd.multiraft.snapshot.sender import SnapshotSender, log_position, set_aside
from rafterd.multiraft.snapshot.sweep import Sweeper
from rafterd.multiraft.snapshot.taker import IMAGE_NAME, SnapshotTaker

logger: Final = logging.getLogger(f"rafter.{__name__}")

Result = TypeVar("Result")
Machine = TypeVar("Machine", bound=StateMachine)

CLOSE_SECONDS = 1.0

THREADS = 2
"""One takes snapshots, one installs them."""


class WrongProgram(Exception):
    """A state machine raises this for an intact snapshot that needs another program."""


class Recovered(NamedTuple, Generic[Machine]):
    """A state machine at the start, its position in the log, and the configuration there.

    The configuration is None without a snapshot: then the log has it.
    """

    machine: Machine
    position: LogPosition
    membership: Membership | None
    machine_index: int = 0
    """The index that a machine with its own durable state has already applied."""


def open_snapshots(
    data_directory: Path, limits: SnapshotSection, groups: list[int], files: FileSystem
) -> SnapshotStore:
    """Open the snapshots of a shard's groups. Raises DataDirectoryError and StorageError."""
    store = SnapshotStore(
        snapshots_directory(data_directory),
        files=files,
        retained=limits.retained,
        chunk_bytes=limits.chunk_bytes,
    )
    store.open(groups)
    for damaged in store.damaged:
        logger.error(LogEvent("snapshot is damaged", group=damaged.group, error=damaged.damage))
    return store


def recover(
    store: SnapshotStore,
    log: GroupLog,
    make_machine: Callable[[], Machine],
    progress: Callable[[], None],
) -> Recovered[Machine] | None:
    """Return a machine with the state of the newest snapshot that is valid and belongs to the log.

    A snapshot that was received and not installed belongs to a log that this node does not have. It
    is set aside, and the present leader sends another. Without any snapshot the machine is new, if
    the log has all entries. Otherwise the result is None: the group cannot be served. `progress` is
    called for each chunk. Raises StorageError if the disk cannot be read, WrongProgram, and the
    machine's error about data of a newer version, which must not count as damage.
    """
    group = log.group
    for info in reversed(store.snapshots(group)):
        if not _belongs(info, log):
            if info.index >= log.first_index():
                logger.warning(
                    LogEvent(
                        "snapshot set aside",
                        group=group, path=info.path, reason="it does not belong to the log",
                    )
                )  # fmt: skip
                set_aside(store, info)
            continue
        machine = make_machine()
        machine_index = machine.open()
        try:
            if machine_index < info.index:
                with store.read(info) as reader:
                    machine.recover_from_snapshot(_reporting(reader.chunks(IMAGE_NAME), progress))
        except SnapshotCorrupted as error:
            logger.error(LogEvent("snapshot is damaged", group=group, error=error))
            store.mark_damaged(info, error.damage)
            machine.close()
            continue
        except (StorageError, MemoryError):
            raise
        except WrongProgram:
            machine.close()
            raise
        except Exception as error:
            if is_newer_data(error):
                machine.close()
                raise
            # The other groups go on.
            logger.exception(LogEvent("snapshot not usable", group=group, path=info.path))
            refused = Damage(info.path, 0, f"the state machine rejects it: {error}")
            store.mark_damaged(info, refused)
            machine.close()
            continue
        logger.info(LogEvent("snapshot recovered", group=group, index=info.index))
        return Recovered(machine, log_position(info), info.membership, machine_index)
    if log.first_index() > 1:
        return None
    machine = make_machine()
    return Recovered(machine, LOG_START, None, machine.open())


def _belongs(info: SnapshotInfo, log: GroupLog) -> bool:
    index = info.index
    return log.first_index() - 1 <= index <= log.last_index() and log.term(index) == info.term


def _reporting(chunks: Iterator[bytes], progress: Callable[[], None]) -> Iterator[bytes]:
    for chunk in chunks:
        progress()
        yield chunk


class SnapshotService:
    """The snapshots of one shard. On its loop; `close` it before the engine and the exchanger."""

    def __init__(
        self,
        *,
        config: HostConfig,
        hello: Hello,
        link_limits: Limits,
        tls: PeerTls | None,
        registry: Registry,
        exchanger: Exchanger,
        engine: Engine,
        store: SnapshotStore,
        groups_max: int,
        loop: asyncio.AbstractEventLoop,
        counters: memoryview,
        generator: random.Random,
        on_fatal: Callable[[BaseException], None],
        throttle: Throttle | None,
        log: SegmentManager,
        environment: Environment,
    ) -> None:
        """Register as the engine's `SnapshotHandler`, and accept snapshots of other nodes."""
        self._loop = loop
        self._engine = engine
        self._counters = counters
        self._receiving: dict[int, memoryview] = {}
        self._on_fatal = on_fatal
        self._executor = ThreadPoolExecutor(THREADS, thread_name_prefix="snapshot")
        self._files = ExpressFiles(store, loop.time)
        self._snapshot_sender = sender = SnapshotSender(
            engine=engine,
            store=store,
            files=self._files,
            shard_counts=registry,
            take_snapshot=self.request,
            run=self._run,
            now_seconds=loop.time,
            loop=loop,
            counters=counters,
            on_fatal=on_fatal,
            buggify=environment.buggify,
        )
        self._express = sender.express = Express(
            hello=hello,
            registry=registry,
            limits=config.express_limits,
            link_limits=link_limits,
            open_sink=sender.open_sink,
            on_sent=sender.sent,
            on_received=sender.received,
            loop=loop,
            generator=generator,
            tls=tls,
            throttle=throttle,
        )
        engine.snapshots = sender
        exchanger.serve_lane(Lane.EXPRESS, self._express.open_lane)
        self._taker = SnapshotTaker(
            engine=engine,
            store=store,
            limits=config.snapshot,
            groups_max=groups_max,
            run=self._run,
            now_seconds=loop.time,
            counters=counters,
            buggify=environment.buggify,
            cpu_seconds=environment.cpu_seconds,
        )
        number = config.node.id * SHARDS_MAX + hello.shard
        self._sweeper = Sweeper(self._taker, log, environment.wall_seconds(), number)
        self._working: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Begin to take snapshots."""
        self._working = self._loop.create_task(self._taker.work())
        self._working.add_done_callback(self._work_ended)

    def poll(self) -> None:
        """Request due snapshots and end useless transfers. Called several times a second."""
        self._sweeper.poll(self._loop.time())
        self._taker.poll()
        self._snapshot_sender.poll()
        for remove in self._files.outdated():
            self._run(remove).add_done_callback(_log_failure)

    def request(self, group: int) -> None:
        """Schedule a snapshot of a group, unless one is queued or in progress.

        That one may be of an older state, or be aborted: repeat the call until the result suffices.
        """
        self._taker.request(group)

    def compactable_index(self, group: int) -> int:
        """Return up to where neither a retained snapshot nor a transfer needs a group's log."""
        return self._taker.compactable_index(group)

    def disk_failure(self, replica: Replica) -> str:
        """Return why a replica's last snapshot could not be written, or an empty string."""
        return self._taker.disk_failure(replica)

    def delay_compaction(self, is_delayed: Callable[[int, int], bool]) -> None:
        """Ask before compacting a group's log up to an index. On True, the caller does it later."""
        self._taker.is_delayed = is_delayed

    async def drop_partial(self, group: int) -> None:
        """Remove the part of a snapshot whose transfer broke off. Raises StorageError."""
        if parked := self._files.take(group):
            await self._run(parked.receiver.abort)

    def lend(self, group: int) -> None:
        """Suspend a group's snapshots until `take_back`, while another component takes one."""
        self._taker.lend(group)

    def take_back(self, group: int) -> None:
        """Resume snapshots of a group."""
        self._taker.take_back(group)

    def publish(self) -> None:
        """Store the counters of transfers, and the progress of those to this shard."""
        express, counters = self._express.counters, self._counters
        counters[Counter.SNAPSHOT_BYTES_SENT_TOTAL] = express.bytes_sent_total
        counters[Counter.SNAPSHOT_BYTES_RECEIVED_TOTAL] = express.bytes_received_total
        transfers, replicas = self._express.transfers(), self._engine.replicas
        counters[Counter.SNAPSHOT_TRANSFERS] = len(transfers)
        percents = dict.fromkeys(self._snapshot_sender.installing(), 100) | {
            each.group: max(1, 99 * each.chunks // max(1, each.chunk_count))
            for each in transfers
            if not each.is_sent
        }
        before = self._receiving
        self._receiving = {group: replicas[group].words for group in percents if group in replicas}
        for group, words in (before | self._receiving).items():
            words[GroupCounter.SNAPSHOT_PERCENT] = (
                percents[group] if group in self._receiving else 0
            )

    async def close(self) -> None:
        """Abort all transfers, snapshots and installations."""
        self._taker.close()
        await self._express.close()
        await self._snapshot_sender.close()
        if self._working is not None:
            # The task may wait for the log, which is not written any more.
            await asyncio.wait((self._working,), timeout=CLOSE_SECONDS)
            self._working.cancel()
        await self._files.leave(self._run)
        await self._loop.run_in_executor(None, self._executor.shutdown)

    def _run(self, function: Callable[[], Result], /) -> "asyncio.Future[Result]":
        work = self._loop.run_in_executor(self._executor, function)
        self._engine.share_disk(work)
        return work

    def _work_ended(self, task: "asyncio.Task[None]") -> None:
        error = None if task.cancelled() else task.exception()
        if error is not None:
            self._on_fatal(error)


def _log_failure(removing: "asyncio.Future[None]") -> None:
    """Log that a partial snapshot could not be removed; the next start uses or removes it."""
    error = None if removing.cancelled() else removing.exception()
    if error is not None:
        logger.warning(LogEvent("partial snapshot not removed", error=error))
