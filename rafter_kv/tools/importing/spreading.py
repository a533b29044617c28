"""Holds a bulk load back while the cluster moves data from full nodes to emptier ones.

A load is often faster than a migration. It would fill some nodes while others are still empty.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import Final

from rafter_kv.client.client import Client
from rafter_kv.client.cluster_status import Record, record_of
from rafter_kv.client.connection import RafterError, ServerError

POLL_SECONDS: Final = 0.2
NOTICE_SECONDS: Final = 10.0
"""How long a cluster may take to act on a full node, or to notice that it has space again."""
STALL_SECONDS: Final = 120.0
"""A migration that shows no progress for this long is not waited for."""
_ASK_BYTES: Final = 1 << 20
_COMMAND: Final = "RAFTER.RESHARD"
_PROGRESS: Final = ("epoch", "migration", "copied_bytes")


class Spreading:
    """Waits on behalf of one thread, until `stopping` is set at the latest.

    It never waits for a server that cannot spread data, or does not let this user ask. `tick` is
    called during waits, and may raise.
    """

    def __init__(self, stopping: threading.Event, tick: Callable[[], None] = lambda: None) -> None:
        self._tick = tick
        self._stopping = stopping
        self._can_spread = True
        self._unasked_bytes = 0
        self._refused_seconds: float | None = None
        self._state: Record = {}
        self._progress_seconds = 0.0

    def after_writing(self, client: Client, size_bytes: int) -> None:
        """Count accepted data, and wait while the cluster spreads."""
        self._refused_seconds = None
        self._unasked_bytes += size_bytes
        if self._can_spread and self._unasked_bytes >= _ASK_BYTES:
            self._unasked_bytes = 0
            self._wait(client)

    def after_refusal(self, client: Client) -> bool:
        """Wait after -OOM, and return whether another attempt may succeed."""
        epoch = self._state.get("epoch")
        self._wait(client)
        if self._refused_seconds is None or self._state.get("epoch") != epoch:
            self._refused_seconds = time.monotonic()
        is_late = time.monotonic() > self._refused_seconds + NOTICE_SECONDS
        has_hope = bool(self._state.get("can_spread")) and not is_late
        return has_hope and not self._stopping.wait(POLL_SECONDS)

    def _wait(self, client: Client) -> None:
        while self._is_spreading(client) and not self._stopping.wait(POLL_SECONDS):
            self._tick()

    def _is_spreading(self, client: Client) -> bool:
        try:
            state = record_of(client.call(_COMMAND, "STATE", read_only=True), _COMMAND)
        except RafterError as error:
            if isinstance(error, ServerError) and error.code in ("ERR", "NOPERM"):
                self._can_spread = False
            return False
        before, self._state = self._state, state
        self._can_spread = bool(state.get("can_spread"))
        if any(state.get(name) != before.get(name) for name in (*_PROGRESS, "spreading")):
            self._progress_seconds = time.monotonic()
        # Any migration keeps the cluster from starting the one that is needed.
        is_busy = state.get("spreading") or (self._can_spread and state.get("migration"))
        return bool(is_busy) and time.monotonic() < self._progress_seconds + STALL_SECONDS
