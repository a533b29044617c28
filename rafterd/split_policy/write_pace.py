"""Slows down writes that would fill a node before a migration can relieve it.

The leader of the system group chooses the length of a pause. Every shard then alternates between
such a pause of the writes that can add data, and OPEN_SECONDS of normal service.
"""

from __future__ import annotations

import logging
import math
from collections import Counter
from collections.abc import Callable
from time import monotonic
from typing import Annotated, Final, NamedTuple

from msgspec import Meta

from rafter_core.log_event import LogEvent
from rafter_kv.replica_placement.room import GAP, SHORT, Room
from rafter_kv.server.front_end.client_pause import ClientPause
from rafterd.multiraft.admin import AdminMessage, Handlers

logger = logging.getLogger(f"rafter.{__name__}")

OPEN_SECONDS: Final = 0.02
PAUSE_MS_MAX: Final = 1000
LEASE_SECONDS: Final = 8.0
"""Pauses end by themselves if the leader does not repeat its request within this time."""
RESERVE_SECONDS_MIN: Final = 20.0
RESERVE_SECONDS_MAX: Final = 600.0
"""Free memory must last for the minimum plus the age of the migration, up to this maximum."""
NOTICE_SECONDS: Final = 4.0
"""How long it must last before a migration, so that a node is found short before it is full."""
_SAMPLE_SECONDS_MIN: Final = 0.4
_EASING: Final = 0.7
"""Pauses shrink slowly, since a sample that falls within one shows no growth."""


class PaceWrites(AdminMessage, tag="pace-writes"):
    """The length of the pauses from now on; 0 ends them."""

    pause_ms: Annotated[int, Meta(ge=0)]


class _Sample(NamedTuple):
    room: Room
    target: int
    seconds: float


class PaceControl:
    """The leader's side. `broadcast` sends a message to all shards of the cluster."""

    def __init__(
        self, broadcast: Callable[[PaceWrites], object], now_seconds: Callable[[], float]
    ) -> None:
        self._broadcast = broadcast
        self._now_seconds = now_seconds
        self._earlier = self._last = _Sample(Room({}), 0, -math.inf)
        self._is_active = False
        self._began_seconds = 0.0
        self._pause_ms = 0

    def follow(self, room: Room, target: int, is_relieving: bool) -> None:
        """Adjust the pauses. `target` is the group that slots are migrating to, or 0."""
        last, sample = self._last, _Sample(room, target, self._now_seconds())
        if target and room is last.room:  # its size now includes the reservation for the slots
            self._last = last._replace(target=target)
        is_active = is_relieving or bool(target)
        if room is not last.room and sample.seconds >= last.seconds + _SAMPLE_SECONDS_MIN:
            self._earlier, self._last = last, sample
            if not target or target != last.target:
                self._began_seconds = sample.seconds
        elif self._is_active or not is_active:
            return
        self._is_active, pause_ms = is_active, 0
        if is_active or _has_emptier_node(room):
            age_seconds = sample.seconds - self._began_seconds
            reserve_seconds = RESERVE_SECONDS_MIN + age_seconds if is_active else NOTICE_SECONDS
            left_seconds = _seconds_until_full(self._earlier, self._last)
            excess = min(reserve_seconds, RESERVE_SECONDS_MAX) / left_seconds
            open_ms = 1000 * OPEN_SECONDS
            cycle_ms = (self._pause_ms + open_ms) * max(_EASING, excess)
            pause_ms = min(max(0, int(cycle_ms - open_ms)), PAUSE_MS_MAX)
        if pause_ms and not self._pause_ms:
            logger.info(LogEvent("writes are slowed", reason="a node fills faster than data moves"))
        if pause_ms or self._pause_ms:
            self._broadcast(PaceWrites(pause_ms))
        self._pause_ms = pause_ms


def _has_emptier_node(room: Room) -> bool:
    fills = [*map(room.fill, room.spaces)]
    return bool(fills) and min(fills) < min(SHORT, max(fills) - GAP)


def _seconds_until_full(before: _Sample, after: _Sample) -> float:
    """Extrapolate what clients have added, until the first node would refuse writes."""
    room, added = after.room, Counter[int]()
    for group in (room.sizes.keys() & before.room.sizes) - {before.target, after.target}:
        for node in room.holders(group):
            added[node] += max(0, room.sizes[group] - before.room.sizes[group])
    periods = (
        max(limit - space.data_bytes, GAP * limit) / added[node]
        for node, space in room.spaces.items()
        if added[node] and (limit := space.memory_limit_bytes) and not space.evicts
    )
    return min(periods, default=math.inf) * (after.seconds - before.seconds)


class WritePauses:
    """The side of each shard."""

    def __init__(
        self,
        pause: ClientPause,
        call_later: Callable[[float, Callable[[], None]], object],
        now_seconds: Callable[[], float],
    ) -> None:
        self._pause = pause
        self._call_later = call_later
        self._now_seconds = now_seconds
        self._pause_seconds = self._until_seconds = 0.0
        self._is_running = False
        self.handlers: Handlers = {PaceWrites: self._on_request}

    def _on_request(self, _node: int, _shard: int, request: PaceWrites) -> None:
        self._pause_seconds = min(request.pause_ms, PAUSE_MS_MAX) / 1000
        self._until_seconds = self._now_seconds() + LEASE_SECONDS
        if not self._is_running:
            self._close()

    def _close(self) -> None:
        self._is_running = bool(self._pause_seconds) and self._now_seconds() < self._until_seconds
        if self._is_running:
            if not self._pause.is_on:  # an operator's pause must not become longer
                self._pause.begin(
                    monotonic() + self._pause_seconds, holds_all=False, is_for_growth=True
                )
            self._pause.wait(self._open)

    def _open(self) -> None:
        """Begin the next pause only after all held connections have had their turn."""
        self._call_later(OPEN_SECONDS, self._close_unless_releasing)

    def _close_unless_releasing(self) -> None:
        if self._pause.is_releasing:
            self._open()
        else:
            self._close()
