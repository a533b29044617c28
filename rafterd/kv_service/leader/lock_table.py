"""The key locks of cross-group transactions at a group's leader, and the requests that wait.

A transaction locks its keys from its HOLD until its FINISH is applied. The leader proposes nothing
that touches them meanwhile, so the state machine need not check.

- A request waits for all its keys at once, so no two requests wait for each other here.
- Nobody gets a lock on a key that an earlier request waits for, so nobody starves. A request that
  takes no locks may pass those that wait, since it cannot delay them.
- The requests of one route of a router keep their order.
- A request behind a *stale* lock gives up its priority until that lock ends. Otherwise the lock
  would spread to all keys of that request. It does so only once.

Each waiting request is parked on one claim that is in its way, and checked again when that ends.

`KeyLocks` owns the claims. A claim waits, is locked, or has ended, and never returns to an earlier
state. It has a `blocker` exactly while it waits, and is then in the `parked` of that. So while
nothing is locked, nothing waits. At most one attempt of a batch waits.
"""

from __future__ import annotations

from collections.abc import Container, Iterable
from typing import Final, TypeAlias

from rafterd.multiraft.routing.requests import Request

STALE_MILLISECONDS: Final = 250

Keys: TypeAlias = dict[bytes, None] | None
"""None stands for all keys."""


class Claim:
    """The keys that a request waits for, or that the transaction `number` has locked."""

    def __init__(self, request: Request | None, number: int, keys: Keys) -> None:
        self.request = request
        self.number = number
        self.keys = keys
        self.arrival = 0
        self.locked_ms = 0
        self.is_locked = False
        self.expiry_ms = 0
        """Keys that expire up to this time may be removed while it is locked; 0 if not known."""
        self.blocker: Claim | None = None
        self.parked: dict[Claim, None] = {}
        self.yields_to: Claim | None = None
        """The stale lock during which it has no priority."""
        self.may_yield = True
        """False if its transaction may have locks in later groups: it must wait for no new lock."""
        self.route: list[Claim] | None = None
        """The waiting requests of its route, if it has to keep its place among them."""

    def has_priority(self) -> bool:
        """Return whether it has priority over later transactions for its keys."""
        return self.yields_to is None or not self.yields_to.is_locked

    def awaited_lock(self) -> Claim:
        """Return the lock that it waits for, directly or through other requests."""
        claim = self
        while claim.blocker is not None:
            claim = claim.blocker
        return claim


class KeyLocks:
    """The locks of one group. On its leader, and on the shard's loop."""

    __slots__ = ("_arrivals", "_owners", "_routes", "_waiting", "_whole", "held")

    def __init__(self) -> None:
        self.held: dict[int, Claim] = {}
        """By transaction, oldest first."""
        self._owners: dict[bytes, Claim] = {}
        self._whole: list[Claim] = []
        # By router and ticket, in the order of arrival; and by router and route.
        self._waiting: dict[tuple[object, int], Claim] = {}
        self._routes: dict[tuple[object, int], list[Claim]] = {}
        self._arrivals = 0

    @property
    def is_idle(self) -> bool:
        """Whether nothing is locked, so that nobody waits."""
        return not self.held

    @property
    def waiting_count(self) -> int:
        """The number of requests that wait."""
        return len(self._waiting)

    def is_held(self, number: int) -> bool:
        """Whether a transaction has its keys."""
        return number in self.held

    def lock_on(self, keys: Iterable[bytes] | None, ignored: Container[int] = ()) -> Claim | None:
        """Return a lock on one of some keys, unless its transaction is `ignored`."""
        wide: Iterable[Claim] = self.held.values() if keys is None else self._whole
        for claim in wide:
            if claim.number not in ignored:
                return claim
        owners = self._owners
        if owners and keys is not None:
            for key in keys:
                owner = owners.get(key)
                if owner is not None and owner.number not in ignored:
                    return owner
        return None

    def would_wait(self, keys: Iterable[bytes] | None, ending: Container[int] = ()) -> bool:
        """Whether a HOLD of these keys would wait, other than for transactions that are ending."""
        if self.lock_on(keys, ending) is not None:
            return True
        wanted = _as_keys(keys)
        if self._waiting and self.lock_on(wanted) is not None:
            # A waiter without priority may regain it meanwhile, and get the keys first.
            return any(_overlap(claim.keys, wanted) for claim in self._waiting.values())
        return self._last_waiter(wanted, self._arrivals + 1) is not None

    def holder_of(self, keys: Iterable[bytes], numbers: Container[int]) -> int:
        """Return one of these transactions that has one of these keys, or 0."""
        for claim in [self._owners[key] for key in keys if key in self._owners] + self._whole:
            if claim.number in numbers:
                return claim.number
        return 0

    def enter(
        self, request: Request, keys: Iterable[bytes] | None, *, in_order: bool
    ) -> list[Request]:
        """Return the request if it may be proposed now; otherwise it waits.

        With `in_order` it stays behind the earlier requests of its route.
        """
        route = self._routes.get((request.origin, request.detour)) if in_order else None
        blocker = route[-1] if route else self.lock_on(keys)
        if blocker is None:
            return [request]
        claim = Claim(request, 0, _as_keys(keys))
        if in_order:
            claim.route = self._routes.setdefault((request.origin, request.detour), [])
            claim.route.append(claim)
        self._wait(request, claim, blocker)
        return []

    def hold(
        self,
        request: Request | None,
        number: int,
        keys: Iterable[bytes] | None,
        now_ms: int = 0,
        may_yield: bool = True,
    ) -> list[Request]:
        """Like `enter`, for a HOLD: the keys stay locked until `release`. A dict is not copied.

        Without a request the state machine says that they are locked: it does not wait, although
        another may hold them too, as far as this leader knows what scripts touch.
        """
        claim = Claim(request, number, _as_keys(keys))
        claim.arrival, claim.may_yield = self._arrivals + 1, may_yield
        if request is not None:
            blocker = self._blocker_of(claim)
            if blocker is not None:
                self._wait(request, claim, blocker)
                return []
        self._lock(claim, now_ms)
        return [] if request is None else [request]

    def extend(self, number: int, keys: Iterable[bytes] | None) -> bool:
        """Add keys to a transaction's locks; return False if that would require waiting."""
        claim = self.held[number]
        own = claim.keys
        if own is None:
            return True
        if keys is None:
            return False
        more = {key: None for key in keys if key not in own}
        if any(key in self._owners for key in more):
            return False
        for waiter in self._waiting.values():
            # A request that waits for all keys waits for this transaction in any case.
            if waiter.keys is not None and waiter.has_priority() and _overlap(waiter.keys, more):
                return False
        own.update(more)
        self._owners.update(dict.fromkeys(more, claim))
        return True

    def release(self, number: int, now_ms: int) -> list[Request]:
        """Unlock the keys of a transaction, and return the requests whose wait ends, in order.

        A HOLD among them that has waited for too long gets no keys.
        """
        claim = self.held.pop(number, None)
        if claim is None:
            return []
        claim.is_locked = False
        if claim.keys is None:
            self._whole.remove(claim)
        elif not self.held:
            self._owners.clear()
        else:
            for key in claim.keys:
                self._owners.pop(key, None)
        return self._wake([claim], now_ms)

    def waiting(self) -> list[Request]:
        """Return the requests that wait."""
        return [_request_of(claim) for claim in self._waiting.values()]

    def waiting_in_order(self) -> list[tuple[Request, Claim]]:
        """Return the requests that hold up a route, each with the lock that it waits for."""
        routes = self._routes.values()
        return [(_request_of(each), each.awaited_lock()) for route in routes for each in route]

    def route_of(self, request: Request) -> list[Request]:
        """Return the waiting requests of the route that a request came on, in order."""
        route = self._routes.get((request.origin, request.detour), [])
        return [_request_of(claim) for claim in route]

    def find(self, request: Request) -> Request | None:
        """Return the earlier attempt of a request if that still waits here."""
        claim = self._waiting.get((request.origin, request.ticket))
        return None if claim is None else claim.request

    def withdraw(self, requests: list[Request], now_ms: int) -> list[Request]:
        """Remove waiting requests, and return those that this unblocks."""
        claims = [self._waiting[request.origin, request.ticket] for request in requests]
        for claim in claims:
            self._end_wait(claim)
        return self._wake(claims, now_ms)

    def end_waits(self, now_ms: int) -> list[Request]:
        """Return the steps that have timed out, and the requests that this unblocks."""
        late = [request for request in self.waiting() if 0 < request.waits_until_ms < now_ms]
        ready = late + self.withdraw(late, now_ms)
        for claim in [*self._waiting.values()]:
            lock = claim.blocker
            if lock is not None and not lock.is_locked:
                lock = lock.yields_to
            is_stale = (
                lock is not None and lock.is_locked and lock.locked_ms + STALE_MILLISECONDS < now_ms
            )
            if is_stale and claim.yields_to is None and claim.may_yield:
                claim.yields_to = lock
                ready += self._wake([claim], now_ms)
        return ready

    def clear(self) -> list[Request]:
        """Forget all locks, and return the requests that waited."""
        waiting = self.waiting()
        for claim in [*self._waiting.values()]:
            self._end_wait(claim)
        self._owners.clear()
        self._whole.clear()
        self.held.clear()
        return waiting

    def _blocker_of(self, claim: Claim) -> Claim | None:
        route = claim.route
        if route is not None and route[0] is not claim:
            return route[route.index(claim) - 1]
        waiter = self._last_waiter(claim.keys, claim.arrival) if claim.number else None
        return self.lock_on(claim.keys) if waiter is None else waiter

    def _last_waiter(self, keys: Keys, arrival: int) -> Claim | None:
        """Return the last request before an arrival that has priority for one of some keys."""
        for claim in reversed([*self._waiting.values()]):
            if claim.arrival < arrival and claim.has_priority() and _overlap(claim.keys, keys):
                return claim
        return None

    def _lock(self, claim: Claim, now_ms: int) -> None:
        claim.request, claim.yields_to = None, None
        claim.is_locked, claim.locked_ms = True, now_ms
        self.held[claim.number] = claim
        if claim.keys is None:
            self._whole.append(claim)
        else:
            for key in claim.keys:
                self._owners[key] = claim

    def _wait(self, request: Request, claim: Claim, blocker: Claim) -> None:
        self._arrivals += 1
        claim.arrival = self._arrivals
        self._waiting[request.origin, request.ticket] = claim
        _park(claim, blocker)

    def _end_wait(self, claim: Claim) -> None:
        request, route = _request_of(claim), claim.route
        del self._waiting[request.origin, request.ticket]
        _park(claim, None)
        if route is not None:
            route.remove(claim)
            if not route:
                del self._routes[request.origin, request.detour]

    def _wake(self, gone: list[Claim], now_ms: int) -> list[Request]:
        """Check the requests that are parked on some claims; return those that may proceed."""
        ready: list[Request] = []
        woken = [claim for each in gone for claim in each.parked]
        woken.sort(key=_latest_first)
        while woken:
            claim = woken.pop()
            blocker = self._blocker_of(claim)
            if blocker is not None:
                _park(claim, blocker)
                continue
            request = _request_of(claim)
            self._end_wait(claim)
            ready.append(request)
            if claim.number and now_ms <= request.waits_until_ms:
                self._lock(claim, now_ms)
            elif claim.parked:
                woken += claim.parked
                woken.sort(key=_latest_first)
        return ready


def _latest_first(claim: Claim) -> int:
    return -claim.arrival


def _park(claim: Claim, blocker: Claim | None) -> None:
    if claim.blocker is not None:
        del claim.blocker.parked[claim]
    claim.blocker = blocker
    if blocker is not None:
        blocker.parked[claim] = None


def _request_of(claim: Claim) -> Request:
    assert claim.request is not None, "only requests wait"
    return claim.request


def _as_keys(keys: Iterable[bytes] | None) -> Keys:
    return keys if keys is None or isinstance(keys, dict) else dict.fromkeys(keys)


def _overlap(some: Keys, others: Keys) -> bool:
    return some is None or others is None or not some.keys().isdisjoint(others.keys())
