import asyncio
from pathlib import Path

import pytest

from tests.daemon.slot_migration.kit import LOWER, UPPER, Shard, on_shard
from tests.kv.data.state.kinds.kit import RULES, knowing_rules


@pytest.mark.slow
def test_a_target_at_maxmemory_aborts_the_migration_and_keeps_nothing(tmp_path: Path) -> None:
    async def test(shard: Shard) -> None:
        await shard.ask(*[f"SET {{b}}{number} {'v' * 30_000}" for number in range(60)])
        migration = shard.plan(LOWER, 2)
        await shard.until(migration, lambda: shard.stored()[1])
        shard.host.services[2].admission.may_grow = False
        report = await shard.finish(migration)
        assert (report.is_committed, shard.stored()) == (False, [60, 0])
        assert "maxmemory" in report.error

    on_shard(tmp_path, test)


@pytest.mark.slow
def test_a_swap_of_databases_during_the_copy_starts_it_again(tmp_path: Path) -> None:
    async def test(shard: Shard) -> None:
        await shard.ask(*[f"SET {{b}}{number} {'v' * 60_000}" for number in range(100)])
        migration = shard.plan(LOWER, 2)
        await shard.until(migration, lambda: shard.stored()[1])
        report, _ = await asyncio.gather(shard.finish(migration), shard.ask("SWAPDB 0 1"))
        assert report.is_committed
        assert report.copied_bytes > 61e5
        assert await shard.ask("DBSIZE", "SELECT 1", "DBSIZE") == [0, b"OK", 100]

    on_shard(tmp_path, test)


@pytest.mark.slow
def test_a_new_group_has_definitions_before_any_key_and_the_latest_at_the_end(
    tmp_path: Path,
) -> None:
    async def test(shard: Shard) -> None:
        await shard.move(UPPER, 1)
        await shard.ask(*[f"SET {{b}}{number} {'v' * 60_000}" for number in range(100)])
        source, target = (shard.machine(group).databases.first for group in (1, 2))
        RULES.set(source, {b"early": ()})
        migration = shard.plan(LOWER, 2)
        await shard.until(migration, lambda: shard.stored()[1])
        assert RULES.of(target) == {b"early": ()}
        RULES.set(source, {b"late": ()})
        assert (await shard.finish(migration)).is_committed
        assert RULES.of(target) == {b"late": ()}

    with knowing_rules():
        on_shard(tmp_path, test)


def test_slots_do_not_move_to_a_group_whose_clock_would_expire_their_keys(tmp_path: Path) -> None:
    async def test(shard: Shard) -> None:
        await shard.ask("SET b v EX 600")
        target = shard.host.services[2]
        target.time._epoch_ms += 3_600_000
        report = await shard.finish(shard.plan(LOWER, 2))
        assert "clocks of groups 1 and 2 differ" in report.error
        assert await shard.ask("GET b") == [b"v"]

    on_shard(tmp_path, test)
