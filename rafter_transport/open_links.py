"""Tracks a shard's open links and connecting tasks until they have ended."""

import asyncio
from collections.abc import Coroutine
from typing import Any

from rafter_transport.link import SocketLink
from rafter_transport.ring_link import RingLink

ShardLink = RingLink | SocketLink
"""A link to another shard, local or remote."""


class OpenLinks:
    """Links from when they can send to when they are lost, and tasks from their start to their end.

    Used on `loop` only.
    """

    __slots__ = ("_links", "_loop", "_tasks")

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._links: set[ShardLink] = set()
        self._tasks: set[asyncio.Task[None]] = set()

    def add(self, link: ShardLink) -> None:
        """Keep a link that can send."""
        self._links.add(link)

    def discard(self, link: ShardLink) -> None:
        """Forget a link that is lost."""
        self._links.discard(link)

    def start_task(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run `work` as a task. Its exceptions go to the loop's exception handler."""
        task = self._loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._task_done)
        return task

    def close(self) -> None:
        """Close each link once everything sent has left."""
        for link in self._links:
            link.close()

    async def wait_closed(self, close_seconds: float) -> None:
        """Wait for all tasks to end, then up to `close_seconds` for the links to close.

        Links that are open after that are aborted. On return no task and no link is left.
        """
        if self._tasks:
            await asyncio.wait(self._tasks)
        lost = [link.lost for link in self._links]
        if lost:
            _, late = await asyncio.wait(lost, timeout=close_seconds)
            for link in tuple(self._links):
                link.abort()
            if late:
                await asyncio.wait(late)
        self._links.clear()

    def _task_done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self._loop.call_exception_handler(
                {"message": "a task of the exchanger failed", "exception": error, "task": task}
            )
