from pathlib import Path

import pytest

from rafterd.counters import GroupCounter
from tests.daemon.slot_migration.kit import LOWER, UPPER, Shard, on_shard


@pytest.mark.slow
@pytest.mark.parametrize("is_cancelled", [False, True])
def test_the_next_leader_ends_a_migration_from_any_step(tmp_path: Path, is_cancelled: bool) -> None:
    async def interrupt(shard: Shard, entries: int) -> bool:
        replicas = [shard.host.engine.replicas[group] for group in (1, 2)]
        end = entries + sum(each.node.last_index for each in replicas)
        migration = shard.plan(LOWER[:5000], 2)
        await shard.until(migration, lambda: sum(each.node.last_index for each in replicas) >= end)
        shard.service.close()
        report = await shard.finish(migration._replace(is_cancelled=is_cancelled))
        assert await shard.ask("INCR b", "DBSIZE") == [entries, 3]
        assert shard.stored() == ([1, 2] if report.is_committed else [2, 1])
        assert report.error == ("" if report.is_committed else "cancelled")
        return report.is_committed

    async def test(shard: Shard) -> None:
        await shard.ask("MSET a 0 b 0 c 0")
        outcomes = []
        for entries in range(1, 12):
            outcomes.append(await interrupt(shard, entries))
            if outcomes[-1]:
                await shard.move(LOWER, 1)
        assert (outcomes[0], outcomes[-1]) == (not is_cancelled, True)
        await shard.tick_until(lambda: not shard.host.lanes.in_flight)

    on_shard(tmp_path, test)


def test_a_leader_with_an_outdated_map_cannot_revive_an_aborted_migration(tmp_path: Path) -> None:
    async def test(shard: Shard) -> None:
        migration = shard.plan(UPPER, 1)
        await shard.finish(migration._replace(is_cancelled=True))
        shard.reports.clear()
        assert not (await shard.finish(migration)).is_committed
        assert shard.machine(1).epoch == shard.machine(2).epoch == 0

    on_shard(tmp_path, test)


@pytest.mark.slow
def test_a_later_commit_does_not_make_an_aborted_migration_look_committed(tmp_path: Path) -> None:
    async def test(shard: Shard) -> None:
        aborted = shard.plan(UPPER, 1)
        await shard.finish(aborted._replace(is_cancelled=True))
        await shard.move(LOWER[:10], 2)
        shard.reports.clear()
        await shard.until(aborted, lambda: shard.reports and shard.reports[-1].error)
        assert not any(report.is_committed for report in shard.reports)

    on_shard(tmp_path, test)


@pytest.mark.slow
def test_the_source_publishes_its_progress_until_the_migration_ends(tmp_path: Path) -> None:
    async def test(shard: Shard) -> None:
        migration, words = shard.plan(UPPER, 1), shard.shared.group_words(2)
        await shard.until(migration, lambda: shard.reports and shard.reports[-1].percent)
        assert words[GroupCounter.MIGRATION_PERCENT] == shard.reports[-1].percent
        await shard.finish(migration)
        assert words[GroupCounter.MIGRATION_PERCENT] == 0

    on_shard(tmp_path, test)
