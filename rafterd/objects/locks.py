"""Named locks with leases and fencing tokens."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import AsyncIterator, Iterator
from typing import Final

import rafterd.objects.deadlines as deadlines
from rafter_storage.portable import elapsed_seconds
from rafterd.library.api.errors import GroupError
from rafterd.objects.deadlines import Name, Seconds
from rafterd.objects.errors import LeaseLost
from rafterd.objects.lines import Lines, Waiter
from rafterd.objects.link import RETRY_SECONDS, Awaited, Blocking, Link, finish
from rafterd.objects.log_time import now
from rafterd.objects.machine import replicated
from rafterd.objects.methods import Method, command, query, signalled, timer
from rafterd.objects.ordered import Ordered
from rafterd.objects.waiting import Turn

TRUSTED_SHARE: Final = 0.98
"""The part of a lease on which its holder relies, since the log's time may run 1% fast."""


class LocksState:
    """The replicated class behind `Locks`."""

    held: dict[str, tuple[int, bytes, float]] = {}
    """By name: the token, the owner and the deadline."""
    expiring: Ordered[tuple[float, str]] = Ordered()
    last_token: int = 0
    _lines: Lines = Lines()
    __rafter_later__ = ("_lines",)

    @command
    def acquire(self, name: Name, owner: bytes, ttl: Seconds) -> int | None:
        """Return a token, or None if another owner has the lock or is next. A repetition renews."""
        if (token := self.holder(name)) is not None:
            return token if self.held[name][1] == owner and self.renew(name, token, ttl) else None
        if not self._lines.admits(name, owner, 1):
            return None
        self._lines.leave(name, owner)
        # With the time in it, tokens also rise after a restore from a backup.
        self.last_token = max(self.last_token + 1, int(now() * 1e6))
        self._hold(name, self.last_token, owner, now() + ttl)
        return self.last_token

    @command
    def acquire_or_wait(self, name: Name, owner: Waiter, ttl: Seconds) -> tuple[int | None, float]:
        """Do as `acquire`, or else take a place in the line. Also return the time."""
        if (token := self.acquire(name, owner, ttl)) is None:
            self._lines.join(name, owner)
        return token, now()

    @command
    def withdraw(self, name: Name, owner: Waiter) -> None:
        """Leave the line, or release a lease of which the owner has not heard."""
        self._lines.leave(name, owner)
        if (token := self.holder(name)) is None:
            self._lines.call(name, 1)
        elif self.held[name][1] == owner:
            self.release(name, token)

    @command
    def renew(self, name: Name, token: int, ttl: Seconds) -> bool:
        """Extend a lease, and return whether it was still held."""
        if self.holder(name) != token:
            return False
        _, owner, deadline = self.held[name]
        self._hold(name, token, owner, max(deadline, now() + ttl))
        return True

    @command
    def release(self, name: Name, token: int) -> bool:
        """End a lease, and return whether it was still held."""
        if self.holder(name) != token:
            return False
        self.expiring.discard((self.held.pop(name)[2], name))
        self._lines.call(name, 1)
        return True

    @query
    def holder(self, name: Name) -> int | None:
        """Return the token of the current lease."""
        token, _, deadline = self.held.get(name, (0, b"", 0.0))
        return token if deadline > now() else None

    @query
    def is_available(self, name: Name, owner: bytes) -> bool:
        """Tell whether `acquire` would succeed."""
        if self.holder(name) is None:
            return self._lines.admits(name, owner, 1)
        return self.held[name][1] == owner

    @query
    @signalled
    def is_called(self, owner: Waiter, name: Name, since: float) -> bool:
        """Tell whether a waiter should repeat `acquire_or_wait`."""
        return self._lines.is_called(name, owner, since)

    def digest(self) -> tuple[int, ...]:
        """Return counters, since hashing many locks would pause the node."""
        return self.last_token, len(self.held)

    @timer
    def _expire(self) -> None:
        for name in deadlines.take_due(self.expiring):
            del self.held[name]
            self._lines.call(name, 1)
        self._lines.expire()

    def _hold(self, name: str, token: int, owner: bytes, deadline: float) -> None:
        if name in self.held:
            self.expiring.discard((self.held[name][2], name))
        self.held[name] = token, owner, deadline
        deadlines.add(self.expiring, deadline, name)


class Lease:
    """One acquisition of the lock `name`. `token` is greater than that of every earlier one."""

    def __init__(self, name: str, token: int, ttl: float, asked_seconds: float) -> None:
        self.name = name
        self.token = token
        self.ttl = ttl
        self._asked_seconds = asked_seconds  # before the request, so the group's deadline is later
        self._has_ended = False

    def __repr__(self) -> str:
        return f"<Lease of {self.name!r} with token {self.token}>"

    @property
    def seconds_left(self) -> float:
        """How long the lease is safe without a renewal, by the local clock."""
        left = self._asked_seconds + TRUSTED_SHARE * self.ttl - elapsed_seconds()
        return 0.0 if self._has_ended else max(0.0, left)

    @property
    def is_held(self) -> bool:
        """Whether time is left. A pause right after the check can outlast it: use `token`."""
        return self.seconds_left > 0


def _lost(lease: Lease) -> LeaseLost:
    return LeaseLost(f"the lease of {lease.name!r} with token {lease.token} has ended")


class _Acquisition(Turn[Lease]):
    def __init__(self, link: Link, name: str, ttl: float) -> None:
        super().__init__(link)
        self._name = name
        self._ttl = ttl

    async def attempt(self) -> Lease | None:
        asked_seconds = elapsed_seconds()
        token = await self.link.call(LocksState.acquire, self._name, self.waiter, self._ttl)
        return self._lease(token, asked_seconds)

    async def join(self) -> tuple[Lease | None, float | None]:
        asked_seconds, method = elapsed_seconds(), LocksState.acquire_or_wait
        token, since = await self.link.call_once(method, self._name, self.waiter, self._ttl)
        return self._lease(token, asked_seconds), since if token is None else None

    def question(self, since: float | None) -> tuple[Method[..., bool], bytes]:
        if since is None:
            return LocksState.is_available, LocksState.is_available.encode(self._name, self.waiter)
        return LocksState.is_called, LocksState.is_called.encode(self.waiter, self._name, since)

    def farewell(self) -> bytes:
        return LocksState.withdraw.encode(self._name, self.waiter)

    def _lease(self, token: int | None, asked_seconds: float) -> Lease | None:
        lease = None if token is None else Lease(self._name, token, self._ttl, asked_seconds)
        return lease if lease is not None and lease.is_held else None


async def _acquire(link: Link, name: str, ttl: float, timeout: float | None) -> Lease:
    lease = await _Acquisition(link, name, ttl).wait(timeout)
    if lease is None:
        raise TimeoutError(f"the lock {name!r} was not acquired within {timeout} s")
    return lease


async def _renew(link: Link, lease: Lease) -> None:
    asked_seconds = elapsed_seconds()
    if not await link.call(LocksState.renew, lease.name, lease.token, lease.ttl):
        lease._has_ended = True
        raise _lost(lease)
    lease._asked_seconds = max(lease._asked_seconds, asked_seconds)


async def _release(link: Link, lease: Lease) -> bool:
    lease._has_ended = True
    was_held = await link.call(LocksState.release, lease.name, lease.token)
    await link.yield_to_waiters()
    return was_held


async def _leave(link: Link, lease: Lease) -> None:
    """Release a lease if that is possible; otherwise it expires."""
    if lease.is_held:
        with contextlib.suppress(GroupError):
            await _release(link, lease)
    lease._has_ended = True


def _renewal_seconds(lease: Lease) -> float:
    return max(RETRY_SECONDS, lease.seconds_left / 3)


class Locks:
    """Any number of named locks, in a group that was opened with `Locks.machine`.

    They are not reentrant, and waiters are served in order.
    """

    machine = staticmethod(replicated(LocksState))

    def __init__(self, group: Awaited, *, timeout: float = 5.0) -> None:
        self._link = Link(group, timeout, must_block=False)

    async def acquire(self, name: str, *, ttl: float = 10.0, timeout: float | None = None) -> Lease:
        """Wait for a lock, and hold it for `ttl` seconds. Raises TimeoutError; 0 tries once.

        After OutcomeUnknown, the lock may stay taken for `ttl` seconds.
        """
        return await _acquire(self._link, name, ttl, timeout)

    async def renew(self, lease: Lease) -> None:
        """Hold a lease for its `ttl` from now on. Raises LeaseLost."""
        await _renew(self._link, lease)

    async def release(self, lease: Lease) -> bool:
        """End a lease, and return whether it was still held."""
        return await _release(self._link, lease)

    async def holder(self, name: str) -> int | None:
        """Return the token of a lock's current lease, or None if it is free."""
        return await self._link.call(LocksState.holder, name)

    @contextlib.asynccontextmanager
    async def hold(
        self, name: str, *, ttl: float = 10.0, timeout: float | None = None
    ) -> AsyncIterator[Lease]:
        """Acquire a lock, renew it during the block, and release it.

        If the lease runs out, the block is cancelled and LeaseLost is raised.
        """
        lease = await self.acquire(name, ttl=ttl, timeout=timeout)
        limit = asyncio.timeout(lease.seconds_left)
        try:
            async with limit:
                renewing = asyncio.create_task(self._keep(lease, limit))
                try:
                    yield lease
                finally:
                    renewing.cancel()
            if not lease.is_held:
                raise _lost(lease)
        except TimeoutError:
            if limit.expired():
                lease._has_ended = True
                raise _lost(lease) from None
            raise
        finally:
            await _leave(self._link, lease)

    async def _keep(self, lease: Lease, limit: asyncio.Timeout) -> None:
        while lease.is_held:
            await asyncio.sleep(_renewal_seconds(lease))
            with contextlib.suppress(GroupError, LeaseLost):
                await self.renew(lease)
            if limit.expired():
                return
            limit.reschedule(asyncio.get_running_loop().time() + lease.seconds_left)


class SyncLocks:
    """`Locks` for the groups of `SyncNode` and `NodeClient`. Its calls block."""

    machine = staticmethod(replicated(LocksState))

    def __init__(self, group: Blocking, *, timeout: float = 5.0) -> None:
        self._link = Link(group, timeout, must_block=True)

    def acquire(self, name: str, *, ttl: float = 10.0, timeout: float | None = None) -> Lease:
        return finish(_acquire(self._link, name, ttl, timeout))

    def renew(self, lease: Lease) -> None:
        finish(_renew(self._link, lease))

    def release(self, lease: Lease) -> bool:
        return finish(_release(self._link, lease))

    def holder(self, name: str) -> int | None:
        return finish(self._link.call(LocksState.holder, name))

    @contextlib.contextmanager
    def hold(
        self, name: str, *, ttl: float = 10.0, timeout: float | None = None
    ) -> Iterator[Lease]:
        """Acquire a lock, renew it on a thread during the block, and release it.

        The block cannot be cancelled, so it should check `lease.is_held`. If the lease has run out,
        LeaseLost is raised at its end.
        """
        lease, done = self.acquire(name, ttl=ttl, timeout=timeout), threading.Event()

        def keep() -> None:
            while lease.is_held and not done.wait(_renewal_seconds(lease)):
                with contextlib.suppress(GroupError, LeaseLost):
                    self.renew(lease)

        try:
            threading.Thread(target=keep, name="rafter-lease", daemon=True).start()
            yield lease
            if not lease.is_held:
                raise _lost(lease)
        finally:
            done.set()
            finish(_leave(self._link, lease))
