"""Reads a backup from a cluster: snapshots of all groups at one point in time.

RAFTER.IMAGE in a transaction makes each group's leader keep a snapshot. The snapshots are then read
in chunks, through any node. An unread snapshot is dropped after a minute, so waiting ones are
polled periodically.

Slots may move between the status and the transaction. The snapshots cover every slot exactly once
if each expected group has one, and the transaction counted no others. Otherwise it is repeated.

Each attempt gives its snapshots a new name, so that those of different times are never mixed. A
leader keeps only one snapshot of a group. An attempt that got no answer may commit later, and its
snapshots then block those of the next. So the names of all attempts are kept, to release them.
"""

from __future__ import annotations

import contextlib
import secrets
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple, Self

from rafter_kv.client.client import Client, unexpected_reply
from rafter_kv.client.cluster_status import ClusterStatus, fetch_status, members_of, number_of
from rafter_kv.client.connection import (
    RafterError,
    ServerError,
    TimedOut,
    Unavailable,
    UnknownOutcome,
)
from rafter_kv.data.commands.images import RELEASE_OFFSET
from rafter_kv.tools.all_groups import (
    check_count,
    execute_together,
    incarnations,
    milliseconds,
    slot_owners,
)
from rafter_kv.tools.backup.backup_settings import settings_of

PATIENCE_SECONDS: Final = 30.0
"""How long a cluster, or a node with a snapshot, may not answer before the backup ends."""
RETRY_SECONDS: Final = 1.0
"""The pause between attempts to take the snapshots. Each attempt locks all groups."""
KEEP_SECONDS: Final = 10.0
_SEARCH_SECONDS: Final = 3.0
_PAUSE_SECONDS: Final = 0.1
_MISCOUNTS_MAX: Final = 5
"""After this many wrong counts without a resharding, the endpoint must be a shard's port."""
_PAST_THE_END: Final = (1 << 63) - 1
"""At this offset a snapshot has no bytes, but it counts as read."""


class SnapshotChunk(NamedTuple):
    """The reply to RAFTER.IMAGEPART."""

    data: bytes
    size_bytes: int
    """The size of the snapshot so far."""
    is_complete: int
    ahead_ms: int


class _LateAttempt(Unavailable):
    """The snapshots of an earlier attempt were in the way."""


class BackupSource:
    """The snapshots of one backup; to be used in a `with` block, which frees them."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self.nodes: list[str] = []
        """The incarnations of the cluster's nodes, after `prepare`."""
        self.settings: dict[str, str] | None = None
        """The values of CONFIG SET, after `prepare`."""
        self._names: list[str] = []  # of the attempts, the latest first
        self._miscounts = Counter[tuple[int, ...]]()
        # By group, the node that keeps its snapshot.
        self._nodes: dict[int, int] = {}
        self._kept_seconds = time.monotonic()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for group in self.groups:
            self._release(group)
        if len(self._names) > 1:
            self._abandon({})

    @property
    def groups(self) -> list[int]:
        """The groups whose snapshot was not read to its end."""
        return [*self._nodes]

    def prepare(self) -> int:
        """Have all groups keep a snapshot, and return the Unix time of the backup in milliseconds.

        Raises RafterError.
        """
        end = time.monotonic() + PATIENCE_SECONDS
        while True:
            try:
                with contextlib.suppress(_LateAttempt):  # worth a repeat, even after the end
                    return self._prepare_once()
                return self._prepare_once()
            except (Unavailable, UnknownOutcome, TimedOut) as error:
                # A leader has changed, slots have moved, or many transactions are in flight.
                if time.monotonic() > end:
                    raise Unavailable(f"cannot take a consistent snapshot: {error}") from error
                time.sleep(RETRY_SECONDS)

    def ahead_ms(self, group: int) -> int:
        """Return by how much the times in a snapshot are ahead of the wall-clock time."""
        return self._part(group, _PAST_THE_END).ahead_ms

    def chunks(self, group: int) -> Iterator[bytes]:
        """Yield a group's snapshot while it is produced, then release it."""
        offset = 0
        while True:
            part = self._part(group, offset)
            offset += len(part.data)
            if part.data:
                yield part.data
            elif not part.is_complete:
                time.sleep(_PAUSE_SECONDS)
            if part.is_complete and offset >= part.size_bytes:
                break
            self._keep_others()
        self._release(group)

    def _release(self, group: int) -> None:
        """Release a snapshot at its node, before it would expire."""
        with contextlib.suppress(RafterError):
            self._ask(group, self._nodes.pop(group), RELEASE_OFFSET)

    def _prepare_once(self) -> int:
        status = fetch_status(self._client)
        owners, members = tuple(slot_owners(status)), _members(status)
        self.nodes = incarnations(status)
        self.settings = settings_of(status)
        try:
            moment_ms, count = self._keep_snapshots()
            self._check_count(count, owners, bool(status.others.get("resharding")))
            self._nodes = {group: self._find(group, members[group]) for group in owners}
        except (RafterError, KeyboardInterrupt):
            self._abandon(members)
            raise
        return moment_ms

    def _check_count(self, count: int, owners: tuple[int, ...], is_resharding: bool) -> None:
        """During a resharding, the status may list a merged group long after its handover."""
        if count != len(owners):
            self._miscounts[owners] += not is_resharding
            if count < len(owners) and self._miscounts[owners] >= _MISCOUNTS_MAX:
                check_count(count, len(owners))
            raise Unavailable("slots have moved to other groups")

    def _abandon(self, members: dict[int, list[int]]) -> None:
        """Drop the snapshots of failed attempts wherever they are: they would block the next."""
        with contextlib.suppress(RafterError):
            members = members | _members(fetch_status(self._client))
        unreachable: set[int] = set()
        for group, nodes in members.items():
            for node in {*nodes} - unreachable:
                try:
                    self._drop_own(group, node)
                except RafterError:
                    unreachable.add(node)

    def _drop_own(self, group: int, node: int) -> bool:
        """Release a node's snapshot of a group; return False if no attempt has left one there."""
        for name in self._names:
            try:
                self._ask(group, node, RELEASE_OFFSET, name)
            except ServerError as error:
                if error.code != "BUSY":
                    break
            else:
                return True
        return False

    def _keep_snapshots(self) -> tuple[int, int]:
        """Return the time of the snapshots, and their number."""
        self._names.insert(0, secrets.token_hex(8))
        try:
            reply = execute_together(self._client, [[b"TIME"], [b"RAFTER.IMAGE", self._names[0]]])
        except UnknownOutcome as error:
            raise Unavailable(
                f"{error}. If the cluster is healthy, the backup has waited for the locks of other "
                "transactions: raise --timeout, or run it when there are fewer"
            ) from error
        match reply:
            case [[bytes(seconds), bytes(microseconds)], int(groups)]:
                return milliseconds(seconds, microseconds), groups
        raise unexpected_reply("a backup command", reply)

    def _find(self, group: int, nodes: Sequence[int]) -> int:
        """Return the node that keeps the snapshot of a group."""
        for node in nodes:
            try:
                self._ask_patiently(group, node, _PAST_THE_END, _SEARCH_SECONDS)
            except ServerError as error:
                if error.code == "BUSY" and self._drop_own(group, node):
                    raise _LateAttempt("an earlier attempt has committed late") from error
                if error.code != "NOIMAGE":
                    raise
            except (Unavailable, TimedOut):
                continue
            else:
                return node
        raise Unavailable(
            f"no node holds the snapshot of group {group}: its leader or slots changed"
        )

    def _part(self, group: int, offset: int) -> SnapshotChunk:
        node = self._nodes[group]
        try:
            return self._ask_patiently(group, node, offset, PATIENCE_SECONDS)
        except ServerError as error:
            if error.code != "NOIMAGE":
                raise
            raise Unavailable(
                f"node {node} has lost its snapshot of group {group} after a restart or a minute "
                "without reads; run the backup again"
            ) from error

    def _keep_others(self) -> None:
        """Keep the other snapshots from expiring, with empty reads."""
        if time.monotonic() - self._kept_seconds > KEEP_SECONDS:
            for group in self._nodes:
                self._part(group, _PAST_THE_END)
            self._kept_seconds = time.monotonic()

    def _ask_patiently(self, group: int, node: int, offset: int, seconds: float) -> SnapshotChunk:
        end = time.monotonic() + seconds
        while True:
            try:
                return self._ask(group, node, offset)
            except (Unavailable, TimedOut):
                if time.monotonic() > end:
                    raise
                time.sleep(_PAUSE_SECONDS)

    def _ask(self, group: int, node: int, offset: int, name: str = "") -> SnapshotChunk:
        reply = self._client.call(
            b"RAFTER.IMAGEPART", name or self._names[0], group, node, offset, read_only=True
        )
        match reply:
            case [bytes(data), int(size_bytes), int(is_complete), int(ahead_ms)]:
                return SnapshotChunk(data, size_bytes, is_complete, ahead_ms)
        raise unexpected_reply("a backup command", reply)


def _members(status: ClusterStatus) -> dict[int, list[int]]:
    """Return the nodes of each group, its leader first."""
    members: dict[int, list[int]] = {}
    for record in status.groups:
        nodes = dict.fromkeys([number_of(record.get("leader")), *members_of(record)])
        members[number_of(record.get("group"))] = [*filter(None, nodes)]
    return members
