"""Shards, readers and views for the tests of what a node serves."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, cast

import msgpack

from rafter_core.sessions.batch import Batch
from rafter_core.state_machine import Update
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.server.front_end.message_hub import Subscriber
from rafterd.cluster_map.layout import AS_FOUNDED, Layout
from rafterd.cluster_map.records import Replacement
from rafterd.cluster_map.sharding import Sharding
from rafterd.multiraft.routing.requests import Request
from rafterd.serving.backups import archive_parts
from rafterd.serving.backups.archive_parts import ArchiveParts
from rafterd.serving.backups.backup_images import PART_BYTES, BackupImages
from tests.daemon.shard_kit import RunningServices
from tests.kv.data.machine.kit import Log, write
from tests.support.waiting import until

LOGGED_VALUE = b"x" * 60_000
ALL = (1 << 63) - 1
VALUE = b"x" * (PART_BYTES + 1000)


class Reader:
    """Asks for what group 1 has."""

    def __init__(self, running: RunningServices) -> None:
        self.running = running
        self.machine = running.machine(1)
        self.parts: ArchiveParts = running.services.backups.archive

    async def write(self, count: int) -> None:
        keys = self.machine.key_count
        for number in range(keys + 1, keys + count + 1):
            batch = Batch(1, 5, number, number, [[b"SET", b"k%d" % number, LOGGED_VALUE]])
            self.running.services.host.services[1].submit(Request(batch, number, 1, None))
            await until(lambda number=number: self.machine.key_count == number)  # type: ignore[misc]
        await until(lambda: not self.machine.is_mid_entry)  # the session records the result last

    async def take_snapshot(self) -> int:
        """Return its index, once the log names it."""
        host = self.running.services.host
        index = host.engine.replicas[1].applied.index

        def is_taken() -> bool:
            if host.store.metadata(1).snapshot_index >= index:
                return True
            host.snapshots.request(1)  # ignored until the previous one has removed older files
            return False

        await until(is_taken)
        return host.store.metadata(1).snapshot_index

    def log(self, index: int, term: int, last: int = ALL) -> Any:
        answers: list[Any] = []
        self.parts.answer_log(1, [index, term, last], answers.append)
        return answers[0]

    async def snapshot(self, least: int, chunk: int) -> Any:
        answers: list[Any] = []
        self.parts.answer_snapshot(1, [least, chunk], answers.append)
        await until(lambda: answers)
        return answers[0]

    async def replay(self, machine: KeyValueMachine, index: int, term: int) -> int:
        """Apply all entries behind (index, term); return the number of parts."""
        parts = 0
        while True:
            data, index, term, ahead_ms = self.log(index, term)
            assert ahead_ms == 0
            unpacker = msgpack.Unpacker()
            unpacker.feed(data)
            fields = [*unpacker]
            if not fields:
                return parts
            assert fields[-2] == term
            first = index + 1 - len(fields) // 2
            machine.update(
                [Update(first + at, payload, None) for at, payload in enumerate(fields[1::2])]
            )
            assert len(data) < archive_parts.PART_BYTES + len(LOGGED_VALUE)
            parts += 1


class Shard:
    """A shard that leads group 1."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.now_seconds = 100.0
        self.calls: deque[Callable[[], object]] = deque()
        self.lent: set[int] = set()
        self.taken_back = 0
        self.images = BackupImages(
            directory, cast("Any", self), lambda: self.now_seconds, self.calls.append
        )
        self.machine = KeyValueMachine()
        self.log = Log()
        write(self.machine, self.log, 10, b"SET a 1", b"SET b %b" % VALUE)

    def lend(self, group: int) -> None:
        self.lent.add(group)

    def take_back(self, group: int) -> None:
        self.lent.remove(group)
        self.taken_back += 1

    def wait(self, is_over: Callable[[], object]) -> None:
        """Do what threads have asked the loop for."""
        end = time.monotonic() + 10
        while not is_over():
            assert time.monotonic() < end
            if self.calls:
                self.calls.popleft()()
            else:
                time.sleep(0.001)

    def keep(self, name: bytes = b"name") -> None:
        self.images.keep(1, name, self.machine, 7)

    def read(self, offset: int, name: bytes = b"name") -> list[Any] | str:
        answers: list[list[Any] | str] = []
        self.images.read(1, name, offset, answers.append)
        self.wait(lambda: answers)
        return answers[0]


class Monitor(Subscriber):
    def __init__(self) -> None:
        super().__init__(False)
        self.seen = b""

    def push(self, data: bytes) -> None:
        self.seen += data


class MapView:
    def __init__(
        self, replacements: Sequence[Replacement] = (), layout: Layout = AS_FOUNDED
    ) -> None:
        self._replacements = replacements
        self.layout = layout.record()
        self.sharding = Sharding()

    def replacements(self) -> Sequence[Replacement]:
        return self._replacements
