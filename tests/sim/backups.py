"""A backup of a simulated cluster, taken while clients write, replicas move and faults strike.

The transaction, the images and the commands that restore them are the real ones. Their way from
the nodes into a file needs threads and a disk: `make nemesis` has that.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, suppress
from typing import Any

from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.rdb.file_reader import Entry
from rafter_kv.tools.backup.backup_entries import snapshot_content
from rafter_kv.tools.importing.import_commands import whole_key
from rafterd.multiraft.snapshot.service import SnapshotService
from rafterd.testing.loops import EXECUTOR_SECONDS, SimLoop
from rafterd.testing.world import NANOSECONDS, World
from tests.sim.intents import Intent
from tests.sim.plans import CLIENT_PORT

RESTORED = "backup restored"
LOOK_SECONDS = 0.02
RETRY_SECONDS = 0.5
EXEC = (b"EXEC",)

Images = dict[bytes, dict[int, tuple[list[bytes], int]]]
"""By name of the backup and by group: the chunks, and how far the group's time is ahead."""


class SimImages:
    """Stands for the `BackupImages` of a shard: what it keeps goes into `images`."""

    def __init__(self, loop: SimLoop, snapshots: SnapshotService, images: Images) -> None:
        self._loop = loop
        self._snapshots = snapshots
        self._images = images

    def keep(self, group: int, name: bytes, machine: KeyValueMachine, ahead_ms: int) -> None:
        self._snapshots.lend(group)
        prepared = machine.prepare_image()

        def write() -> None:
            # It is given up if a snapshot replaces the state meanwhile.
            with closing(prepared), suppress(RuntimeError):
                chunks = [*machine.save_snapshot(prepared)]
                self._images.setdefault(name, {})[group] = chunks, ahead_ms
            self._loop.call_soon(self._snapshots.take_back, group)

        self._loop.begin_job(write, self._loop.world.between(*EXECUTOR_SECONDS))


class Backup:
    """Asks for a backup through a `SimClient`, from `begin` on, until there is a whole one.

    It is of a moment between `invoked` and `completed`, by the clock of histories.
    """

    def __init__(self, world: World, client: Any, images: Images) -> None:
        self._world = world
        self._client = client
        self._images = images
        self._name = b""
        self.invoked = self.completed = 0
        self.is_whole = False

    def begin(self) -> None:
        if self._client.port != CLIENT_PORT:  # a shard's own port covers only its groups
            self._client.move_on()
            self._world.after(5 * LOOK_SECONDS, self.begin)
            return
        if self._client.is_ready:
            self.invoked = int(self._world.now * NANOSECONDS)
            self._name = b"%d" % self.invoked
            commands = (b"MULTI",), (b"RAFTER.IMAGE", self._name), EXEC
            self._client.ask([Intent("", None, (), command) for command in commands])
        self._await_reply()

    def _await_reply(self) -> None:
        if self._client.is_idle:
            self.completed = int(self._world.now * NANOSECONDS)
            self._world.after(RETRY_SECONDS, self._look_at_images)
        else:
            self._world.after(LOOK_SECONDS, self._await_reply)

    def _look_at_images(self) -> None:
        groups = len(self._images.get(self._name, ()))
        self.is_whole = self._client.answered.pop(EXEC, None) == [groups]
        if not self.is_whole:
            self._client.move_on()  # maybe its node is cut off
            self._world.after(RETRY_SECONDS, self.begin)

    def commands(self, database: int) -> Iterator[Intent]:
        """Yield the commands that restore the keys of a database."""
        for chunks, ahead_ms in self._images[self._name].values():
            for entry in snapshot_content(chunks, ahead_ms):
                if isinstance(entry, Entry) and entry.database == database:
                    words = whole_key(entry.key, entry.value, entry.expires_ms, replace=True)
                    command = (
                        each if isinstance(each, bytes) else str(each).encode() for each in words
                    )
                    yield Intent("", None, (), tuple(command))
