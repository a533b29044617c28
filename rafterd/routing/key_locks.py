"""Which requests wait for keys that transactions over several groups hold, at a group's leader.

A transaction holds its keys in the group from its HOLD until its FINISH is applied. A request that
arrives meanwhile and touches one of them waits here, and so does any that touches a key for which a
HOLD waits: first come, first served for each key. A request waits for all its keys at once, so no
two wait for each other here. Requests of one router that are not about transactions keep their
order.

The leader proposes a HOLD only when no other holds its keys, and nothing behind it that touches
them. So the state machine need not look. A new leader learns what is held from its state machine;
see `GroupService`.
"""

from collections.abc import Container, Iterable
from enum import IntEnum
from typing import Final

from rafterd.routing.requests import Request

_EVERYTHING: Final = ()
"""The place of requests that name no key, such as DBSIZE."""


class _State(IntEnum):
    """How a claim stands in a line."""

    SHARES = 0
    WAITS_TO_SHARE = 1
    WAITS_ALONE = 2
    IS_ALONE = 3


class _Claim:
    """What one request wants: places to share with others, and places to have alone."""

    __slots__ = ("alone", "number", "request", "shared", "waiting")

    def __init__(
        self, request: Request | None, number: int, shared: list[object], alone: list[object]
    ) -> None:
        self.request = request
        self.number = number
        self.shared = shared
        self.alone = alone
        self.waiting = 0
        """In how many lines it waits."""


class _Line:
    """The claims on one place, in the order in which they came."""

    __slots__ = ("alone_count", "claims", "waiting_count")

    def __init__(self) -> None:
        self.claims: dict[_Claim, _State] = {}
        self.waiting_count = 0
        self.alone_count = 0
        """How many have the place alone, or want to."""


class KeyLocks:
    """The lines of one group. On its leader, and on the shard's loop."""

    __slots__ = ("_held", "_lines", "_waiting")

    def __init__(self) -> None:
        self._lines: dict[object, _Line] = {}
        self._held: dict[int, _Claim] = {}
        # By router and ticket, in the order in which they came.
        self._waiting: dict[tuple[object, int], _Claim] = {}

    @property
    def is_idle(self) -> bool:
        """Whether nothing is held, so that nobody waits."""
        return not self._lines

    @property
    def waiting_count(self) -> int:
        """The number of requests that wait."""
        return len(self._waiting)

    def is_held(self, number: int) -> bool:
        """Whether a transaction has its keys."""
        return number in self._held

    def would_wait(self, keys: Iterable[bytes] | None, ending: Container[int] = ()) -> bool:
        """Whether a HOLD of these keys would wait; None stands for every key.

        Transactions that are `ending` do not count.
        """
        places: Iterable[object] = self._lines if keys is None else keys
        for place in places:
            line = self._lines.get(place)
            if line is not None and any(claim.number not in ending for claim in line.claims):
                return True
        everything = self._lines.get(_EVERYTHING)
        return everything is not None and any(
            state in (_State.IS_ALONE, _State.WAITS_ALONE) and claim.number not in ending
            for claim, state in everything.claims.items()
        )

    def holder_of(self, keys: Iterable[bytes], numbers: Container[int]) -> int:
        """Return one of these transactions that has one of these keys, or 0."""
        for place in (*keys, _EVERYTHING):
            line = self._lines.get(place)
            if line is None or not line.alone_count:
                continue
            for claim, state in line.claims.items():
                if state is _State.IS_ALONE and claim.number in numbers:
                    return claim.number
        return 0

    def enter(
        self, request: Request, keys: Iterable[bytes] | None, *, in_order: bool
    ) -> list[Request]:
        """Return the requests that may be proposed now, in this order; none if this one waits.

        `keys` are those that it touches, None all. With `in_order` it stays behind the earlier
        requests of its router.
        """
        shared: list[object] = [] if keys is None else [*keys, _EVERYTHING]
        alone: list[object] = [_EVERYTHING] if keys is None else []
        if in_order:
            alone.append((request.origin,))
        lines = self._lines
        if not (
            any(place in lines for place in alone)
            or any(place in lines and lines[place].alone_count for place in shared)
        ):
            return [request]
        return self._claim(_Claim(request, 0, shared, alone))

    def hold(
        self, request: Request | None, number: int, keys: Iterable[bytes] | None
    ) -> list[Request]:
        """Do as `enter` for a HOLD: the keys are held until `release`.

        Without a request the state machine says that they are held: it does not wait, although
        another may hold them too, as far as this leader knows what scripts touch.
        """
        shared: list[object] = [] if keys is None else [_EVERYTHING]
        alone: list[object] = [_EVERYTHING] if keys is None else [*keys]
        return self._claim(_Claim(request, number, shared, alone))

    def extend(self, number: int, keys: Iterable[bytes] | None) -> bool:
        """Have a transaction that holds keys hold these too; return False if it would wait."""
        claim = self._held[number]
        if not claim.shared:  # it holds everything
            return True
        if keys is None:
            return False
        lines = self._lines
        more = [key for key in keys if key not in lines or claim not in lines[key].claims]
        # A request that waits for all keys waits for this transaction in any case.
        if any(key in lines for key in more):
            return False
        for key in more:
            line = self._line(key)
            line.alone_count += 1
            line.claims[claim] = _State.IS_ALONE
        claim.alone += more
        return True

    def release(self, number: int, now_ms: int) -> list[Request]:
        """Free the keys of a transaction, and return the requests that waited for no others.

        A HOLD among them that has waited for too long gets no keys.
        """
        claim = self._held.pop(number, None)
        ready: list[Request] = []
        if claim is not None:
            self._leave([claim], ready, now_ms)
        return ready

    def waiting(self) -> list[Request]:
        """Return the requests that wait."""
        return [claim.request for claim in self._waiting.values() if claim.request is not None]

    def find(self, request: Request) -> Request | None:
        """Return the earlier attempt of a request if that still waits here."""
        claim = self._waiting.get((request.origin, request.ticket))
        return None if claim is None else claim.request

    def withdraw(self, request: Request) -> list[Request]:
        """Take out a request that waits, and return what need not wait without it."""
        ready: list[Request] = []
        self._leave([self._waiting.pop((request.origin, request.ticket))], ready, 0)
        return ready

    def end_waits(self, now_ms: int) -> list[Request]:
        """Return the steps that have waited for too long, and what need not wait without them."""
        late = [
            claim
            for claim in self._waiting.values()
            if claim.request is not None and 0 < claim.request.waits_until_ms < now_ms
        ]
        ready: list[Request] = []
        for claim in late:
            request = claim.request
            if request is not None and (request.origin, request.ticket) in self._waiting:
                del self._waiting[request.origin, request.ticket]
                ready.append(request)
                self._leave([claim], ready, now_ms)
        return ready

    def clear(self) -> list[Request]:
        """Forget all that is held, and return the requests that waited."""
        waiting = self.waiting()
        self._waiting.clear()
        self._lines.clear()
        self._held.clear()
        return waiting

    def _claim(self, claim: _Claim) -> list[Request]:
        request = claim.request
        for place in claim.shared:
            line = self._line(place)
            if line.alone_count and request is not None:
                line.claims[claim] = _State.WAITS_TO_SHARE
                line.waiting_count += 1
                claim.waiting += 1
            else:
                line.claims[claim] = _State.SHARES
        for place in claim.alone:
            line = self._line(place)
            line.alone_count += 1
            if line.claims and request is not None:
                line.claims[claim] = _State.WAITS_ALONE
                line.waiting_count += 1
                claim.waiting += 1
            else:
                line.claims[claim] = _State.IS_ALONE
        if claim.waiting:
            assert request is not None, "only requests wait"
            self._waiting[request.origin, request.ticket] = claim
            return []
        ready = [] if request is None else [request]
        if claim.number:
            self._held[claim.number] = claim
        else:
            self._leave([claim], ready, 0)
        return ready

    def _line(self, place: object) -> _Line:
        line = self._lines.get(place)
        if line is None:
            line = self._lines[place] = _Line()
        return line

    def _leave(self, leaving: list[_Claim], ready: list[Request], now_ms: int) -> None:
        """Take claims out of their lines, and those behind them that are only for this moment."""
        for claim in leaving:  # which grows
            for place in (*claim.shared, *claim.alone):
                line = self._lines[place]
                state = line.claims.pop(claim)
                if state is _State.WAITS_ALONE or state is _State.WAITS_TO_SHARE:
                    line.waiting_count -= 1
                if state is _State.IS_ALONE or state is _State.WAITS_ALONE:
                    line.alone_count -= 1
                if not line.claims:
                    del self._lines[place]
                    continue
                for next_claim in _next_in(line):
                    next_claim.waiting -= 1
                    if next_claim.waiting:
                        continue
                    request = next_claim.request
                    assert request is not None, "only requests wait"
                    del self._waiting[request.origin, request.ticket]
                    ready.append(request)
                    if next_claim.number and now_ms <= request.waits_until_ms:
                        self._held[next_claim.number] = next_claim
                    else:
                        leaving.append(next_claim)


def _next_in(line: _Line) -> list[_Claim]:
    """Give the place of a line to those whose turn has come, and return them."""
    if not line.waiting_count:
        return []
    found: list[_Claim] = []
    is_first = True
    for claim, state in line.claims.items():
        if state is _State.IS_ALONE:
            break
        if state is _State.WAITS_ALONE:
            if is_first:
                line.claims[claim] = _State.IS_ALONE
                found.append(claim)
            break
        if state is _State.WAITS_TO_SHARE:
            line.claims[claim] = _State.SHARES
            found.append(claim)
        is_first = False
    line.waiting_count -= len(found)
    return found
