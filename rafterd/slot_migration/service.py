"""Runs the cluster's migration while this shard leads its source."""

from __future__ import annotations

from typing import TYPE_CHECKING

from rafter_kv.slot_table import MigrationReport
from rafterd.counters import GroupCounter
from rafterd.slot_migration.driver import Driver

if TYPE_CHECKING:
    from collections.abc import Callable

    from rafter_kv.slot_table import Migration
    from rafterd.kv_service.kv_host import KvHost


class MigrationService:
    """One for each shard, on its loop. `report` sends to the leader of group 0, unreliably."""

    def __init__(self, host: KvHost, report: Callable[[MigrationReport], None]) -> None:
        self._host = host
        self._report = report
        self._driver: Driver | None = None
        self._source_words: memoryview

    def poll(self, migration: Migration | None) -> None:
        """Act on the committed record of group 0. Call it several times a second."""
        driver = self._driver
        if driver is not None and not (
            migration is not None and migration.number == driver.report.number and driver.is_leader
        ):
            self.close()
        if migration is None:
            return
        self._host.router.learn(migration.before)
        service = self._host.services.get(migration.source)
        if self._driver is None and service is not None and service.is_settled:
            self._driver = Driver(self._host, migration)
            self._source_words = service.replica.words
        if self._driver is not None:
            self._driver.poll(migration.is_cancelled)
            self._source_words[GroupCounter.MIGRATION_PERCENT] = self._driver.report.percent
            self._report(self._driver.report)

    def close(self) -> None:
        """Leave the migration to the next leader."""
        driver, self._driver = self._driver, None
        if driver is not None:
            self._source_words[GroupCounter.MIGRATION_PERCENT] = 0
            driver.close()
