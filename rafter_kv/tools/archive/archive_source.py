"""An archive's view of a cluster: its logs, its snapshots, and barriers across all logs."""

from __future__ import annotations

import secrets
import time
from collections.abc import Callable, Generator, Iterator
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple, TypeVar

from rafter_kv.client.client import Client, unexpected_reply
from rafter_kv.client.cluster_status import fetch_status, number_of
from rafter_kv.client.connection import (
    RafterError,
    ServerError,
    TimedOut,
    Unavailable,
    UnknownOutcome,
)
from rafter_kv.tools.all_groups import (
    check_count,
    execute_together,
    incarnations,
    milliseconds,
    slot_owners,
)
from rafter_kv.tools.archive.archive_file import GroupEnd, Position
from rafter_kv.tools.backup.backup_settings import settings_of, users_for_backup

PATIENCE_SECONDS: Final = 30.0
"""How long to retry while the cluster is unreachable or a group has no leader."""
SNAPSHOT_SECONDS: Final = 3600.0
"""How long a node may take to make the snapshot of a group."""
KEEP_SECONDS: Final = 10.0
"""How often the nodes are reminded of the snapshots that wait to be read."""
_PAUSE_SECONDS: Final = 0.2
_NO_CHUNK: Final = -1
_ALL: Final = (1 << 63) - 1

Value = TypeVar("Value")


class LogGone(Exception):
    """The requested log entries have been compacted."""

    def __init__(self, group: int) -> None:
        super().__init__(f"the log of group {group} was compacted beyond the archived position")
        self.group = group


class GroupView(NamedTuple):
    """A group as a node sees it."""

    leader: int
    commit: int
    """The index of the last entry that is known to be committed; it may be a little old."""


class ClusterView(NamedTuple):
    """The cluster facts that an archive needs."""

    groups: dict[int, GroupView]
    """The groups that have a leader."""
    owners: list[int]
    """The groups that own slots. It may be outdated: only a `Mark` is exact."""
    nodes: list[str]
    """The incarnations of the nodes."""


class Mark(NamedTuple):
    """Barriers in the logs of all groups that own slots."""

    name: bytes
    moment_ms: int
    """Unix time right after the barriers. No later write precedes them."""
    indexes: dict[int, int]
    """By group, the entry with the barrier."""


class Snapshot(NamedTuple):
    """A snapshot of a group. `chunks` raises SnapshotGone if newer ones have replaced it."""

    position: Position
    chunks: Iterator[bytes]


class SnapshotGone(Exception):
    """A snapshot was removed while it was read, or its node does not answer any more."""


class ArchiveSource:
    """Asks any node of a cluster. All methods raise RafterError."""

    def __init__(self, client: Client, on_request: Callable[[], None] = lambda: None) -> None:
        """`on_request` is called before each request, as a sign of life."""
        self._client = client
        self.show_life = on_request
        # By group, the node and index of a snapshot that waits to be read.
        self._waiting: dict[int, tuple[int, int]] = {}
        self._kept_seconds = time.monotonic()
        self.settings: dict[str, str] | None = None
        """The values of CONFIG SET at the last `look`."""
        # By group, the nodes that have a replica, the leader first.
        self._members: dict[int, list[int]] = {}

    def look(self) -> ClusterView:
        """Return the groups and the nodes, once all groups with slots have leaders."""
        return self._patiently(self._look)

    def now_ms(self) -> int:
        """Return the cluster's time."""
        match self._patiently(lambda: self._client.call(b"TIME")):
            case [bytes(seconds), bytes(microseconds)]:
                return milliseconds(seconds, microseconds)
            case reply:
                raise unexpected_reply("an archive command", reply)

    def users(self) -> list[bytes]:
        return self._patiently(partial(users_for_backup, self._client))

    def mark(self, groups: int) -> Mark:
        """Write a barrier to each group with slots. The count changes only if slots have moved."""

        def mark() -> tuple[bytes, object]:
            name = secrets.token_hex(8).encode()  # an in-doubt attempt may still use the old name
            return name, execute_together(self._client, [[b"RAFTER.MARK", name]])

        match self._patiently(mark):
            case (name, [list(marks)]):
                return Mark(name, self.now_ms(), _mark_indexes(marks, groups))
            case (_, reply):
                raise unexpected_reply("an archive command", reply)

    def entries(self, group: int, since: Position, last: int) -> Generator[bytes, None, GroupEnd]:
        """Yield the entries of a group after a position up to the index `last`, in chunks.

        Returns where they end. Raises LogGone.
        """
        if last < since.index:
            raise LogGone(group)  # an older log than before
        position = since
        while True:
            data, end = self._patiently(partial(self._next_part, group, position, last))
            if data:
                yield data
            position = end.position
            if position.index >= last:
                return end

    def first_entries(self, group: int, since: Position) -> tuple[bytes, int]:
        """Return the first entries after a position, if any, and their last index."""
        data, end = self._patiently(partial(self._part, group, since, _ALL))
        return data, end.position.index

    def has_log(self, group: int, since: Position) -> bool:
        """Return whether the entries after a position can still be read."""
        try:
            self._patiently(partial(self._part, group, since, since.index))
        except LogGone:
            return False
        return True

    def request_snapshot(self, group: int, least: int) -> None:
        """Have the leader begin what `snapshot` will wait for, if it can be reached."""
        if group in self._members:
            with suppress(RafterError):
                self._chunk(group, self._members[group][0], least, _NO_CHUNK)

    def snapshot(self, group: int, least: int) -> Snapshot:
        """Return a snapshot that includes the entry `least`, taking one if necessary.

        Its node keeps it until it is read, or `leave_snapshots`.
        """
        end = time.monotonic() + SNAPSHOT_SECONDS
        while True:
            try:
                node, position, count = self._patiently(partial(self._open, group, least))
            except ServerError as error:
                if error.code != "NOSNAPSHOT" or time.monotonic() > end:
                    raise
                time.sleep(_PAUSE_SECONDS)
            else:
                self._waiting[group] = node, position.index
                return Snapshot(position, self._chunks(group, node, position, count))

    def leave_snapshots(self) -> None:
        """Let the nodes drop the snapshots that were not read."""
        self._waiting = {}

    def _patiently(self, ask: Callable[[], Value]) -> Value:
        self.show_life()
        if time.monotonic() - self._kept_seconds > KEEP_SECONDS:
            silent = set()
            for group, (node, index) in self._waiting.items():
                try:
                    if node not in silent:
                        with suppress(ServerError):
                            self._chunk(group, node, index, _NO_CHUNK)
                except RafterError:
                    silent.add(node)
            self._kept_seconds = time.monotonic()
        return patiently(ask)

    def _open(self, group: int, least: int) -> tuple[int, Position, int]:
        node = self._leader(group)
        return node, *self._chunk(group, node, least, 0)[1:]

    def _chunks(self, group: int, node: int, position: Position, count: int) -> Iterator[bytes]:
        self._waiting.pop(group, None)
        for number in range(count):
            try:
                data, found, _ = self._patiently(
                    partial(self._chunk, group, node, position.index, number)
                )
            except (ServerError, Unavailable, TimedOut) as error:
                raise SnapshotGone(f"the snapshot of group {group} is gone: {error}") from error
            if found != position:
                raise SnapshotGone(f"the snapshot of group {group} was replaced by a newer one")
            yield data

    def _leader(self, group: int) -> int:
        found = self._look().groups.get(group)
        if found is None:
            raise Unavailable(f"group {group} has no leader")
        return found.leader

    def _look(self) -> ClusterView:
        status = fetch_status(self._client)
        self.settings = settings_of(status)
        groups, members = {}, {}
        for record in status.groups:
            match record:
                case {"group": int(group), "leader": int(leader), "replicas": list(replicas)} if (
                    leader
                ):
                    commits = [each.get("commit", 0) for each in replicas]
                    groups[group] = GroupView(leader, max(commits, default=0))
                    nodes = {leader: None} | {each["node"]: None for each in replicas}
                    members[group] = [*nodes]
        self._members |= members
        return ClusterView(groups, slot_owners(status), incarnations(status))

    def _next_part(self, group: int, since: Position, last: int) -> tuple[bytes, GroupEnd]:
        """Like `_part`, for committed entries."""
        data, end = self._part(group, since, last)
        if end.position.index == since.index < last:
            self._look()
            raise Unavailable(f"the leader of group {group} does not know its commit index yet")
        return data, end

    def _part(self, group: int, since: Position, last: int) -> tuple[bytes, GroupEnd]:
        """Return some entries after a position, up to `last`.

        If the leader has recently installed a snapshot, another member may still have them.
        """
        if group not in self._members:
            self._leader(group)
        leader, *others = self._members[group]
        try:
            found = self._ask(group, leader, since, last)
        except (Unavailable, TimedOut):
            self._look()  # the group may have another leader
            raise
        for node in others:
            if found is not None:
                break
            with suppress(Unavailable, TimedOut):
                found = self._ask(group, node, since, last)
        if found is None:
            raise LogGone(group)
        return found

    def _ask(
        self, group: int, node: int, since: Position, last: int
    ) -> tuple[bytes, GroupEnd] | None:
        """Request entries from one node; None if its log does not continue from the position."""
        words = group, node, since.index, since.term, last
        try:
            match self._client.call(b"RAFTER.LOGPART", *words, read_only=True):
                case [bytes(data), int(index), int(term), int(ahead_ms)]:
                    return data, GroupEnd(Position(index, term), ahead_ms)
                case reply:
                    raise unexpected_reply("an archive command", reply)
        except ServerError as error:
            if error.code == "NOLOG":
                return None
            raise

    def _chunk(self, group: int, node: int, least: int, number: int) -> tuple[bytes, Position, int]:
        """Return a snapshot chunk, the snapshot's identity, and its number of chunks."""
        words = group, node, least, number
        match self._client.call(b"RAFTER.SNAPSHOTPART", *words, read_only=True):
            case [bytes(data), int(index), int(term), int(count)]:
                return data, Position(index, term), count
            case reply:
                raise unexpected_reply("an archive command", reply)


def _mark_indexes(marks: list[object], founding: int) -> dict[int, int]:
    """Return the index of each group's barrier from the reply to RAFTER.MARK."""
    indexes = []
    newest, groups = 0, [*range(1, founding + 1)]
    for mark in marks:
        match mark:
            case int(index):
                indexes.append(index)
            case [int(index), int(epoch), *owners]:
                indexes.append(index)
                if epoch > newest:
                    newest, groups = epoch, [*map(number_of, owners)]
            case _:
                raise unexpected_reply("an archive command", marks)
    check_count(len(indexes), len(groups))
    return dict(zip(groups, indexes, strict=True))


def patiently(ask: Callable[[], Value]) -> Value:
    """Retry an idempotent request while the cluster is unavailable."""
    end = time.monotonic() + PATIENCE_SECONDS
    while True:
        try:
            return ask()
        except (Unavailable, UnknownOutcome, TimedOut):
            if time.monotonic() > end:
                raise
            time.sleep(_PAUSE_SECONDS)
