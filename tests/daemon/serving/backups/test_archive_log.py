"""A shard with real disks keeps unarchived log, within its bounds."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from rafter_storage.file_system import RealFileSystem
from rafterd.multiraft.snapshot import taker
from tests.daemon.engine_bench import run
from tests.daemon.serving.kit import LOGGED_VALUE, Reader
from tests.daemon.shard_kit import RunningServices, make_config
from tests.support.waiting import until


class Shard(Reader):
    """Group 1, and the positions of its archives."""

    def __init__(self, running: RunningServices) -> None:
        super().__init__(running)
        self.positions: list[int] = []
        self.kept = running.services.backups.log
        self.kept.positions = lambda: [{1: index} for index in self.positions]

    @property
    def base(self) -> int:
        return self.running.services.host.store.metadata(1).base_index

    async def grow(self, count: int) -> int:
        await self.write(count)
        return await self.take_snapshot()

    async def poll_until_compacted(self, index: int) -> None:
        def is_compacted() -> bool:
            self.kept.poll()
            return self.base >= index

        await until(is_compacted)
        assert self.base == index


@asynccontextmanager
async def leading(directory: Path, **settings: object) -> AsyncIterator[Shard]:
    config = make_config(directory, groups=1, snapshot__retained=1, **settings)  # type: ignore[arg-type]
    async with RunningServices(config) as running:
        await running.lead()
        yield Shard(running)
        assert not running.fatal


@pytest.mark.slow
def test_the_log_stays_until_it_is_archived_also_over_a_restart(tmp_path: Path) -> None:
    async def main() -> None:
        async with leading(tmp_path) as shard:
            first = await shard.grow(1)
            assert shard.base == first, "without archives nothing is delayed"
            shard.positions = [first]
            last = await shard.grow(5)
            shard.kept.poll()
            assert shard.base == first
            assert shard.kept.size_bytes // len(LOGGED_VALUE) == 5
            shard.positions = [first + 2]
            await shard.poll_until_compacted(first + 2)
        async with leading(tmp_path) as shard:
            shard.positions = [last + 1]
            await shard.poll_until_compacted(last)
            assert shard.kept.size_bytes == 0

    run(main())


@pytest.mark.slow
def test_past_the_bound_only_the_archive_that_is_furthest_behind_loses_its_log(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        async with leading(tmp_path, node__archive_log_bytes=4 * len(LOGGED_VALUE)) as shard:
            first = await shard.grow(1)
            shard.positions = [first]
            last = await shard.grow(6)
            shard.positions.append(last - 2)
            await shard.poll_until_compacted(last - 2)
            shard.positions.pop()
            await shard.poll_until_compacted(last)
            last = await shard.grow(1)
            await shard.poll_until_compacted(last)

    run(main())
    assert caplog.text.count("unarchived log dropped") == 1


def test_the_log_gives_way_when_the_disk_fills(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def main() -> None:
        async with leading(tmp_path) as shard:
            shard.positions = [await shard.grow(1)]
            last = await shard.grow(3)
            monkeypatch.setattr(RealFileSystem, "free_bytes", lambda *_: 13 * len(LOGGED_VALUE))
            shard.kept.poll()
            assert shard.kept.size_bytes // len(LOGGED_VALUE) == 3
            monkeypatch.setattr(RealFileSystem, "free_bytes", lambda *_: 11 * len(LOGGED_VALUE))
            await shard.poll_until_compacted(last)

    run(main())


def test_a_repeated_request_gets_a_snapshot_once_the_previous_one_has_ended(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    record, may_end = taker.record_snapshot, asyncio.Event()

    async def record_slowly(*arguments: Any, **options: Any) -> None:
        await record(*arguments, **options)
        await may_end.wait()

    async def main() -> None:
        async with leading(tmp_path) as shard:
            first = await shard.grow(1)
            await shard.write(1)
            asyncio.get_running_loop().call_soon(may_end.set)
            assert await shard.take_snapshot() > first

    monkeypatch.setattr(taker, "record_snapshot", record_slowly)
    run(main())
