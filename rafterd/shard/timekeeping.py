"""Keeps the times of a shard's groups, sleeping ones too, and reports a wrong system clock."""

import logging
from typing import Final

from rafter_core.log_event import LogEvent
from rafterd.cluster_map.places import Places
from rafterd.counters import Counter
from rafterd.kv_service.kv_host import KvHost

logger = logging.getLogger(f"rafter.{__name__}")

ERROR_MILLISECONDS_MIN: Final = 2000
ERROR_SECONDS_MIN: Final = 5
"""A clock is reported if it is that wrong for this long. Late messages look like a wrong clock."""


class Timekeeper:
    """`counters` are the shard's own."""

    def __init__(self, host: KvHost, places: Places, counters: memoryview) -> None:
        places.on_drained = self._ignore_clocks
        self._host = host
        self._counters = counters
        self._wrong_seconds = 0

    def _ignore_clocks(self, drained: set[int], is_drained: bool) -> None:
        """Let the clocks of these nodes no longer count, and those of all others again."""
        clock = self._host.clock
        clock.drained, clock.is_drained = drained, is_drained
        self._host.look_at_clock()

    def housekeep(self) -> None:
        """Call it once a second, before the host sends its time."""
        services = [*self._host.services.values()]
        for service in services:
            service.follow_clock()
        times = [service.time for service in services]
        current = [(time.epoch_ms(), time.ahead_ms) for time in times if time.is_current]
        exchange = self._host.times
        exchange.groups_epoch_ms = min((epoch_ms for epoch_ms, _ in current), default=None)
        exchange.log_epoch_ms = max((epoch_ms - ahead for epoch_ms, ahead in current), default=None)
        clock = self._host.clock
        clock.log_epoch_ms = max(
            (time.log_epoch_ms() for time in times), default=-clock.elapsed_ms()
        )
        self._counters[Counter.GROUP_TIME_OFFSET_MS] = max(
            (abs(time.ahead_ms) for time in times), default=0
        )
        self._judge(clock.error_ms)

    def _judge(self, error_ms: int) -> None:
        is_wrong = abs(error_ms) >= ERROR_MILLISECONDS_MIN
        self._wrong_seconds = self._wrong_seconds + 1 if is_wrong else 0
        was_reported = self._counters[Counter.CLOCK_ERROR_MS] > 0
        is_reported = self._wrong_seconds >= ERROR_SECONDS_MIN
        self._counters[Counter.CLOCK_ERROR_MS] = abs(error_ms) if is_reported else 0
        if is_reported and not was_reported:
            logger.warning(LogEvent("clock is wrong", ahead_seconds=round(error_ms / 1000)))
        elif was_reported and not is_reported:
            logger.info(LogEvent("clock is right again"))
