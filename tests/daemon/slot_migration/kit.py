"""One shard that leads two groups, and moves slots between them as group 0 would ask it to."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path
from typing import Any

import hiredis

from rafter_kv.slot_table import Migration, MigrationReport
from rafterd.slot_migration.service import MigrationService
from tests.daemon.shard_kit import RunningServices, make_config
from tests.transport.support import HOST

ALL = range(16384)
LOWER, UPPER = ALL[:8192], ALL[8192:]
"""The keys b, c and f are in the lower half, as group 1 has it at first; a, d, e in the upper."""


class Shard(RunningServices):
    def __init__(self, directory: Path) -> None:
        super().__init__(make_config(directory, raft__tick_milliseconds=50))
        self.host = self.services.host
        self.reports: list[MigrationReport] = []
        self.service = MigrationService(self.host, self.reports.append)
        self._number = 0

    def plan(self, slots: Iterable[int], target: int) -> Migration:
        self._number += 1
        self.reports.clear()
        before = self.host.rerouter.table
        return Migration(3 - target, target, before, before.with_moved(self._number, slots, target))

    async def until(self, migration: Migration, condition: Callable[[], object]) -> None:
        """Poll in every iteration of the loop, so that no step of the migration is missed."""
        async with asyncio.timeout(60):
            while not condition():
                self.service.poll(migration)
                await asyncio.sleep(0)

    async def finish(self, migration: Migration) -> MigrationReport:
        await self.until(migration, lambda: self.reports and self.reports[-1].is_over)
        self.service.poll(None)
        return self.reports[-1]

    async def move(self, slots: Iterable[int], target: int) -> None:
        report = await self.finish(self.plan(slots, target))
        assert (report.is_committed, report.error) == (True, "")

    async def ask(self, *lines: str | list[str]) -> list[Any]:
        """Send a pipeline on a new connection, and return the replies."""
        reader, writer = await asyncio.open_connection(HOST, self.config.client.port)
        commands: list[Any] = [
            tuple(each.split() if isinstance(each, str) else each) for each in lines
        ]
        writer.write(b"".join(map(hiredis.pack_command, commands)))
        parser, replies = hiredis.Reader(), list[Any]()
        try:
            while len(replies) < len(lines):
                reply = parser.gets()
                if reply is False:
                    parser.feed(await asyncio.wait_for(reader.read(1 << 16), 60))
                else:
                    replies.append(reply)
        finally:
            writer.close()
        return replies

    def stored(self) -> list[int]:
        """Count the keys of both groups, hidden ones too."""
        return [self.machine(group).databases.first.key_count for group in (1, 2)]


def on_shard(directory: Path, test: Callable[[Shard], Awaitable[None]]) -> None:
    async def run() -> None:
        async with Shard(directory) as shard:
            await shard.lead()
            await shard.services.open_client_listeners()
            try:
                await test(shard)
            finally:
                shard.service.close()
                shard.services.drain.begin()
                await shard.tick_until(lambda: not shard.services.front.clients.connections)
                assert shard.fatal == []

    asyncio.run(run())
