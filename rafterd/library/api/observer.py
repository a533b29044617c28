"""Passes news from a machine to its node: the application's exceptions, and changes to wait for."""

from __future__ import annotations

import asyncio
import logging
import math
import traceback
from collections.abc import Callable, Collection, Hashable
from typing import Final

from rafter_core.log_event import LogEvent
from rafterd.library.api.machine import Observer
from rafterd.multiraft.snapshot.taker import SnapshotAbandoned

logger = logging.getLogger(f"rafter.{__name__}")

WARNING_SECONDS: Final = 600.0
LOG_SECONDS: Final = 1.0
"""The least log time between two tracebacks of a group."""
TEXT_LENGTH_MAX: Final = 200
TOPICS_MAX: Final = 4096
WAIT_SECONDS: Final = 0.1
"""How often one check, for all waiting callers, tests that their replica still runs."""


class MachineObserver(Observer):
    """The machine's thread reports, and the loop waits. `position` returns an index and its time.

    The topic None stands for every entry.
    """

    def __init__(self, group: int, position: Callable[[], tuple[int, float]]) -> None:
        self.call_soon: Callable[..., object] = lambda *_: None
        """Runs a function on the loop."""
        self.on_error: Callable[[], object] = lambda: None
        self.applied = 0
        """The last entry that was applied or restored completely."""
        self.error_index = 0
        """The last entry with an undeclared exception."""
        self.needs_exact_snapshot = False
        """Whether to keep the log rather than change a type, for the snapshot in progress."""
        self._change = ""
        self._group = group
        self._position = position
        self._warning = -math.inf, ""
        self._logged_seconds = -math.inf
        self._signalled: dict[Hashable, int] = {}
        """By topic: the index of its last signal, if that is after `_forgotten`."""
        self._forgotten = 0
        self._waiting: dict[Hashable, dict[asyncio.Future[None], None]] = {}
        self._is_checking = False

    def error(self, where: str, error: BaseException) -> None:
        index, seconds = self._position()
        self.error_index = index
        text = ascii(traceback.format_exception_only(error)[-1].strip()[:TEXT_LENGTH_MAX])
        self._warning = seconds, f"{where} raised {text} at entry {index}, and was undone"
        self.call_soon(self.on_error)
        if seconds >= self._logged_seconds + LOG_SECONDS:
            self._logged_seconds = seconds
            event = LogEvent("undeclared exception", group=self._group, index=index, method=where)
            logger.error(event, exc_info=error)

    def converted(self, change: str) -> None:
        if change and change != self._change:
            logger.warning(LogEvent("snapshots change a type", group=self._group, change=change))
        self._change = change
        if change and self.needs_exact_snapshot:
            raise SnapshotAbandoned

    def warning(self, now_seconds: float) -> str:
        """Describe the last exception, if it is recent, and what the last snapshot has changed."""
        seconds, text = self._warning
        texts = [text] if now_seconds < seconds + WARNING_SECONDS else []
        if self._change:
            texts.append(f"snapshots change a type: {self._change}. Store the annotated type")
        return "; ".join(texts)

    def signal(self, topics: Collection[Hashable]) -> None:
        index, _ = self._position()
        if len(self._signalled) > TOPICS_MAX:
            self._forgotten = index
            self._signalled = {}
        self._signalled.update(dict.fromkeys(topics, index))
        if self._waiting:
            self.call_soon(self._wake, topics)

    def finished(self, index: int) -> None:
        """Record that an entry is applied."""
        self.applied = index
        if None in self._waiting:
            self.call_soon(self._wake, [None])

    def restored(self, index: int) -> None:
        """Record that a snapshot has replaced the state."""
        self.applied = self._forgotten = index
        self._signalled = {}

    def has_news(self, topic: Hashable, seen: int) -> bool:
        """Tell whether the answers of a topic may have changed since an index."""
        if topic is None:
            return self.applied != seen
        return (self._signalled.get(topic) or self._forgotten) > seen

    async def wait(self, topic: Hashable, seen: int, is_running: Callable[[], bool]) -> None:
        """Wait for news of a topic, or until the replica has stopped following its group."""
        woken: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        waiting = self._waiting.setdefault(topic, {})
        waiting[woken] = None
        if not self._is_checking:
            self._check_later(is_running, self._forgotten)
        try:
            if not self.has_news(topic, seen):  # only now, since the machine may have a thread
                await woken
        finally:
            del waiting[woken]
            if not waiting:
                del self._waiting[topic]

    def _check_later(self, is_running: Callable[[], bool], forgotten: int) -> None:
        def check() -> None:
            if self._waiting and self._forgotten == forgotten and is_running():
                self._check_later(is_running, forgotten)
            else:
                self._is_checking = False
                self._wake(self._waiting)

        self._is_checking = True
        asyncio.get_running_loop().call_later(WAIT_SECONDS, check)

    def _wake(self, topics: Collection[Hashable]) -> None:
        for topic in topics:
            for woken in self._waiting.get(topic, ()):
                if not woken.done():
                    woken.set_result(None)
