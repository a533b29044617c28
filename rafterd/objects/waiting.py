"""How a client waits for a lock or a message; `lines` has the replicas' side."""

from __future__ import annotations

import asyncio
import contextlib
import os
from typing import Final, Generic, TypeVar

from rafterd.library.api.errors import GroupError
from rafterd.objects.errors import InvalidArgument, Unsupported
from rafterd.objects.lines import PLACE_SECONDS
from rafterd.objects.link import RETRY_SECONDS, Deadline, Link
from rafterd.objects.methods import Method

R = TypeVar("R")

CONFIRM_SECONDS: Final = PLACE_SECONDS / 3
UNORDERED_SECONDS: Final = 1.0
"""How long a client waits without a place before it asks for one again."""
LEAVE_SECONDS: Final = 1.0

_leaving: set[asyncio.Task[None]] = set()


class Turn(Generic[R]):
    """One wait. The calls that may have no result yet return None then."""

    def __init__(self, link: Link) -> None:
        self.link = link
        self.waiter = os.urandom(16)

    async def attempt(self) -> R | None:
        """Try once, without taking a place."""
        raise NotImplementedError

    async def join(self) -> tuple[R | None, float | None]:
        """Try, or take a place and return the log time. Raises Unsupported at once."""
        raise NotImplementedError

    def question(self, since: float | None) -> tuple[Method[..., bool], bytes]:
        """Return the query whether to try again, for a waiter with or without a place."""
        raise NotImplementedError

    def farewell(self) -> bytes:
        """Return the command that gives up the place."""
        raise NotImplementedError

    async def wait(self, timeout: float | None) -> R | None:
        """Return the result, or None after `timeout`. Raises if the last try has had no answer."""
        deadline = Deadline(timeout)
        if not deadline.left:
            return await self.attempt()
        try:
            result = await self._wait(deadline)
        except InvalidArgument:
            raise
        except (Exception, asyncio.CancelledError, KeyboardInterrupt):
            if self.link.is_blocking:
                await self._leave()
            else:  # a cancellation must not wait for the group
                _leaving.add(task := asyncio.create_task(self._leave()))
                task.add_done_callback(_leaving.discard)
            raise
        if result is None:
            await self._leave()
        return result

    async def _wait(self, deadline: Deadline) -> R | None:
        link = self.link
        while True:
            try:
                try:
                    result, since = await self.join()
                except Unsupported:  # the group is starting, or has data of 0.4.0 and a member down
                    result, since = await self.attempt(), None
            except GroupError as error:
                if not (link.may_pass(error) and deadline.left):
                    raise
                await link.sleep(min(RETRY_SECONDS, deadline.left))
                continue
            if result is not None:
                return result
            if since is None:
                await link.sleep(min(RETRY_SECONDS, deadline.left))
            seconds = UNORDERED_SECONDS if since is None else CONFIRM_SECONDS
            pause, question = Deadline(min(seconds, deadline.left)), self.question(since)
            while pause.left and not await link.wait(*question, bool, pause.left):
                pass
            if not deadline.left:
                return None

    async def _leave(self) -> None:
        """Give up the place if that is possible; otherwise it expires."""
        with contextlib.suppress(GroupError):
            await self.link.result(self.link.group.propose(self.farewell(), timeout=LEAVE_SECONDS))
