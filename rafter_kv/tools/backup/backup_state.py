"""The group state in backups: its frames, and the commands that restore it."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final, TypeAlias, cast

from rafter_core.sessions.served_machine import SnapshotError
from rafter_kv.client.client import Client
from rafter_kv.client.connection import RafterError
from rafter_kv.data.state.databases import DATABASE_PREFIXES, Databases
from rafter_kv.data.state.image_frames import FrameKind
from rafter_kv.data.state.kinds.registry import BY_FRAME, STATE_KINDS
from rafter_kv.data.state.snapshots import read_frames
from rafter_kv.tools.backup.blocks import BackupError
from rafter_kv.tools.importing.import_commands import batches

Commands: TypeAlias = list[tuple[bytes, ...]]
Names: TypeAlias = dict[str, set[bytes]]
"""By the name of a kind, its `names`."""

USE_NEWER: Final = "use a rafter-cli that is as new as the cluster that the data came from"

_KNOWN: Final = frozenset(FrameKind)
_AFTER_STATE: Final = frozenset((
    FrameKind.KEYS, FrameKind.PAGES, FrameKind.PACKED, FrameKind.COLLECTION, FrameKind.CHUNKED,
    FrameKind.DATABASE, FrameKind.END,
))  # fmt: skip


def frames_after_state(
    chunks: Iterable[bytes], state: Databases, unknown: set[int] | None = None
) -> Iterator[list[Any]]:
    """Load the group state of a snapshot into `state`, and then yield its keys and its end.

    Raises BackupError, also for a frame of an unknown kind, unless `unknown` collects those.
    """
    has_state = False
    try:
        for frame in read_frames(chunks):
            kind = frame[0]
            if kind in _KNOWN:
                has_state = has_state or kind in _AFTER_STATE
                if has_state:
                    yield frame
            elif kind in BY_FRAME and not has_state:
                BY_FRAME[kind].load(state, frame[1])
            elif unknown is not None:
                unknown.add(kind)
            else:
                raise BackupError(
                    f"it has data of a kind that this version does not know (frame {kind!r}): "
                    + USE_NEWER
                )
    except (SnapshotError, ValueError, TypeError, LookupError) as error:
        raise BackupError(f"the snapshot data of a group cannot be read: {error}") from error


def state_commands(state: Databases) -> Iterator[Commands]:
    """Yield the commands of each kind that has some."""
    return filter(None, ([*kind.commands(state)] for kind in STATE_KINDS.values()))


def add_names(names: Names, state: Databases) -> None:
    """Add what a restore of one group's state brings back."""
    for kind in STATE_KINDS.values():
        names.setdefault(kind.name, set()).update(kind.names(state))


def restore_state(connect: Callable[[int], Client], commands: Commands) -> None:
    """Execute some of the `state_commands`, in order within a database. Raises RafterError."""
    by_database: dict[int, Commands] = {}
    for command in commands:
        if command[0] in DATABASE_PREFIXES:
            by_database.setdefault(DATABASE_PREFIXES.index(command[0]), []).append(command[1:])
        else:
            by_database.setdefault(0, []).append(command)
    for database, own in by_database.items():
        with connect(database) as client:
            for batch in batches(own):
                for sent, reply in zip(batch, client.call_many(batch), strict=True):
                    if isinstance(reply, RafterError):
                        _accept_if_same(client, cast("tuple[bytes, ...]", sent), reply)


def _accept_if_same(client: Client, command: tuple[bytes, ...], error: RafterError) -> None:
    """Raise RafterError unless the error says that what the command creates exists already."""
    for kind in STATE_KINDS.values():
        if str(error).startswith(kind.exists_errors):
            if reason := kind.conflict(client.call, command):
                raise RafterError(reason)
            return
    raise error
