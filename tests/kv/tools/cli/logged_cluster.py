"""A cluster for archives: real state machines behind real logs, on one socket."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import msgpack

from rafter_core.sessions.batch import Batch, pack_payload
from rafter_core.state_machine import Update
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.machine.steps import DECIDE, FINISH, HOLD, MIGRATE, TOGETHER
from rafter_kv.data.slot_transfer.commands import (
    COPY,
    EXPORT,
    HANDOVER,
    IMPORT,
    LAST_ATTEMPT,
    SWEEP,
)
from rafter_kv.data.slot_transfer.export import Export
from rafter_kv.results import CommandError
from rafter_kv.slot_table import SlotTable, initial_table
from rafter_kv.slots import slot_of
from rafter_kv.tools.archive.archive_folder import ArchiveFolder
from rafter_kv.tools.archive.archive_table import ArchiveTable
from rafter_kv.tools.backup.backup_file import GroupSnapshot
from rafter_kv.tools.backup.file_store import file_store
from tests.kv.resp_server import RespServer, encode

PART_ENTRIES = 3
CHUNK_BYTES = 100
START_MS = 1_700_000_000_000


class LoggedGroup:
    """A group: its log, its state, and its snapshots."""

    def __init__(self, group: int, groups: int) -> None:
        self.group = group
        self.machine = KeyValueMachine()
        self.machine.scripts.owns_slot = initial_table(groups).owner_test(group)
        self.machine.mark_with(self._mark)
        self.entries: list[tuple[int, bytes]] = [(1, b"")]
        self.cut = 0
        """How many entries are gone."""
        self.cut_at_leader = 0
        """How many node 1 does not have, which leads, in any case."""
        self.term = 1
        self.marked: dict[bytes, int] = {}
        """By the name of a mark, the digest of the keys there."""
        self.snapshots: list[tuple[int, int, bytes]] = []

    @property
    def commit(self) -> int:
        return len(self.entries)

    def write(self, timestamp_ms: int, *batches: Sequence[Sequence[bytes]]) -> Any:
        """Append an entry, apply it, and return the results of its batches."""
        # Each batch in a session of its own: others may be forgotten before.
        made = [
            Batch(self.group, self.commit << 8 | at, 1, 1, [[*command] for command in commands])
            for at, commands in enumerate(batches)
        ]
        payload = pack_payload(timestamp_ms, made)
        self.entries.append((self.term, payload))
        outcomes: Any = self.machine.update([Update(self.commit, payload, None)])
        return [outcome.results for outcome in outcomes[0]]

    def take_snapshot(self) -> None:
        image = b"".join(self.machine.save_snapshot(self.machine.prepare_snapshot()))
        self.snapshots.append((self.commit, self.entries[-1][0], image))

    def _mark(self, name: bytes) -> None:
        self.marked[name] = digest(
            b"".join(self.machine.save_snapshot(self.machine.prepare_image()))
        )


def digest(image: bytes) -> int:
    """Return what tells whether two images have the same keys, values and deadlines."""
    machine = KeyValueMachine()
    machine.recover_from_snapshot([image])
    return machine.hash()


class LoggedCluster(RespServer):
    """Groups 1 to `groups`, led by node 1."""

    def __init__(self, groups: int = 2) -> None:
        super().__init__()
        self.groups = {group: LoggedGroup(group, groups) for group in range(1, groups + 1)}
        self.table = initial_table(groups)
        self.stale_table: SlotTable | None = None
        """What the status shows instead."""
        self.now_ms = START_MS
        self.incarnation = "00000000000000aa"
        self.refusals: list[bytes] = []
        """What the next questions about logs are answered."""
        self.beside_mark: tuple[bytes, bytes] | None = None
        """Commands in front of the next marks and behind them, in the same entries."""
        self._name = b""
        self.users: list[bytes] = []
        self.archives = ArchiveTable(time.monotonic, lambda: self.now_ms / 1000)
        self.handlers |= {
            b"RAFTER.NODE": self._change_archive,
            b"ACL": lambda _: encode(self.users, resp3=True),
            b"RAFTER.STATUS": self._status,
            b"TIME": lambda _: encode(
                [b"%d" % (self.now_ms // 1000), b"%d" % (self.now_ms % 1000 * 1000)], resp3=True
            ),
            b"MULTI": lambda _: b"+OK\r\n",
            b"RAFTER.MARK": self._queue,
            b"EXEC": self._execute,
            b"RAFTER.LOGPART": self._read_log,
            b"RAFTER.SNAPSHOTPART": self._read_snapshot,
        }

    def write(self, group: int, *lines: bytes) -> None:
        """Write commands to a group, a millisecond later."""
        self.now_ms += 1
        self.groups[group].write(self.now_ms, [line.split(b" ") for line in lines])

    def put(self, keys: Sequence[bytes], value: bytes) -> None:
        """Set keys at their owners."""
        for group in self.table.groups:
            own = [key for key in keys if self.table.group_by_slot[slot_of(key)] == group]
            if own:
                self.write(group, *(b"SET %b %b" % (key, value) for key in own))

    def migrate(self, slots: range, target: int) -> Iterator[str]:
        """Move slots of one group to another; yield the phases in which clients are served."""
        source, number = self.table.group_by_slot[slots[0]], self.table.epoch + 1
        after = self.table.with_moved(number, slots, target)
        mask = initial_table(1).with_moved(1, slots, 2).mask_of(2)
        self.groups.setdefault(target, LoggedGroup(target, 1))
        for group, name in ((target, IMPORT), (source, EXPORT)):
            self.step(group, (MIGRATE, 1), (SWEEP, number, 1), (name, number, 1, mask))
        export = Export(self.groups[source].machine.databases)
        self.step(target, (MIGRATE, 1), (COPY, number, 1, 0, 0, export.next_chunk()))
        yield "copying"
        for group in (source, target):
            handover = HANDOVER, number, 1, group, after.pack()
            self.step(group, (HOLD, number, target, 0, 0), handover)
        export.begin_round()
        self.step(target, (MIGRATE, 1), (COPY, number, 1, 1, 0, export.next_chunk()))
        export.close()
        self.step(target, (DECIDE, number, source))
        self.step(source, (FINISH, number, 1))
        self.table = after
        yield "handed over"
        for group in (source, target):
            self.step(group, (MIGRATE, 1), (SWEEP, number, LAST_ATTEMPT))
        yield "swept"

    def step(self, group: int, *commands: Sequence[bytes | int]) -> None:
        """Write a step of a transaction or a migration."""
        words = [[b"%d" % w if isinstance(w, int) else w for w in each] for each in commands]
        self.groups[group].write(self.now_ms, [[TOGETHER], *words])

    def expected(self, name: bytes) -> dict[int, int]:
        """Return the digests of all groups at a mark."""
        return {number: group.marked[name] for number, group in self.groups.items()}

    def _status(self, _: list[bytes]) -> bytes:
        groups = [
            {
                "group": number,
                "leader": 1,
                "slots": "0-1" if number in (self.stale_table or self.table).groups else "",
                "replicas": [{"node": node, "commit": group.commit} for node in (2, 1)],
            }
            for number, group in self.groups.items()
        ]
        nodes = [{"id": 1, "incarnation": self.incarnation}]
        return encode({"nodes": nodes, "shards": [], "groups": groups}, resp3=True)

    def _change_archive(self, arguments: list[bytes]) -> bytes:
        try:
            records, reply = self.archives.answer(arguments[1])
        except CommandError as error:
            return b"%b\r\n" % error.line.encode()
        self.archives.follow(records)
        return encode(reply, resp3=True) if isinstance(reply, list) else b"+OK\r\n"

    def _queue(self, arguments: list[bytes]) -> bytes:
        (self._name,) = arguments
        return b"+QUEUED\r\n"

    def _execute(self, _: list[bytes]) -> bytes:
        self.now_ms += 1
        indexes = []
        for group in map(self.groups.__getitem__, self.table.groups):
            batches = [[[b"RAFTER.MARK", self._name]]]
            if self.beside_mark is not None:
                before, after = self.beside_mark
                batches = [[before.split(b" ")], *batches, [after.split(b" ")]]
            indexes += group.write(self.now_ms, *batches)[len(batches) // 2][0]
        return encode([indexes], resp3=True)

    def _read_log(self, arguments: list[bytes]) -> bytes:
        if self.refusals:
            return self.refusals.pop(0)
        number, node, index, term, last = map(int, arguments)
        group = self.groups[number]
        if node == 1 and index < group.cut_at_leader:
            return b"-NOLOG The log begins later\r\n"
        entries = group.entries
        if index < group.cut or (index and entries[index - 1][0] != term):
            return b"-NOLOG The log does not go on there\r\n"
        end = min(index + PART_ENTRIES, last, group.commit)
        packer = msgpack.Packer(autoreset=False)
        for fields in entries[index:end]:
            for field in fields:
                packer.pack(field)
        return encode([packer.bytes(), end, entries[end - 1][0], 7], resp3=True)

    def _read_snapshot(self, arguments: list[bytes]) -> bytes:
        number, _, least, chunk = map(int, arguments)
        group = self.groups[number]
        found = next((each for each in group.snapshots if each[0] >= least), None)
        if found is None:
            group.take_snapshot()
            return b"-NOSNAPSHOT It is being taken\r\n"
        index, term, image = found
        count = -(-len(image) // CHUNK_BYTES)
        begin = chunk * CHUNK_BYTES
        return encode([image[begin : begin + CHUNK_BYTES], index, term, count], resp3=True)


def opened(directory: Path) -> ArchiveFolder:
    """Return the archive in a directory."""
    return ArchiveFolder(file_store(str(directory)))


def digests(images: list[GroupSnapshot]) -> dict[int, int]:
    """Return the digests of images, by group."""
    return {image.group: digest(b"".join(image.chunks)) for image in images}
