"""Holds back the requests that touch keys of undecided transactions, at the leader of a group."""

from collections.abc import Iterable

from rafter_kv.machine.served_machine import ServedMachine
from rafter_kv.machine.steps import (
    BEHIND_SCRIPT,
    DECIDE,
    FINISH,
    HELD,
    HOLD,
    TOGETHER,
    TOO_LATE,
    keys_of,
    step_of,
)
from rafterd.routing.key_locks import KeyLocks
from rafterd.routing.requests import Request

WAIT_MILLISECONDS_MAX = 2000
"""How long a step of a transaction waits for keys. It must not get them when nobody wants them any
more: then others would wait for nothing. So it is also at most half of a router's timeout."""


class HeldKeys:
    """The keys that are held in one group, and who waits for them. On the shard's loop."""

    __slots__ = ("_admitted", "_ending", "_locks", "_machine", "_wait_ms", "long_script_ms")

    def __init__(self, machine: ServedMachine, request_timeout_seconds: float = 4.0) -> None:
        self._machine = machine
        self._wait_ms = min(WAIT_MILLISECONDS_MAX, int(500 * request_timeout_seconds))
        self._locks = KeyLocks()
        # By transaction, how many attempts of its HOLD are admitted or wait, and not applied yet.
        self._admitted: dict[int, int] = {}
        # Transactions that are executed, and free their keys in an entry that is under way.
        self._ending: set[int] = set()
        self.long_script_ms = 0
        """When a long-running script was last seen in this group."""

    @property
    def is_idle(self) -> bool:
        """Whether nothing is held, and no HOLD is under way, so that nobody waits."""
        return self._locks.is_idle and not self._admitted

    @property
    def waiting_count(self) -> int:
        """The number of requests that wait."""
        return self._locks.waiting_count

    def concerns(self, request: Request) -> bool:
        """Whether a request has to pass by `admit`."""
        return not self._locks.is_idle or step_of(request.batch.commands)[0] != b""

    def holder_of(self, keys: Iterable[bytes]) -> int:
        """Return the transaction on whose end the present state of these keys depends, or 0."""
        holds = self._machine.holds
        return self._locks.holder_of(keys, holds) if holds else 0

    def admit(self, request: Request, now_ms: int) -> list[Request]:
        """Return the requests that may be proposed now, in this order; none if this one waits."""
        locks, commands = self._locks, request.batch.commands
        name, number = step_of(commands)
        if name:
            request.waits_until_ms = now_ms + self._wait_ms
        if name == HOLD:
            keys = keys_of(commands)
            # It may hold some of the keys, or all if an earlier attempt is in the log already.
            is_known = locks.is_held(number)
            if is_known:
                is_refused = not locks.extend(number, keys)
            else:
                is_refused = commands[1][3] == b"1" and locks.would_wait(keys, self._ending)
            if is_refused:
                request.refuse(HELD)
                return [request]
            request.holds_for = number
            self._admitted[number] = self._admitted.get(number, 0) + 1
            return [request] if is_known else locks.hold(request, number, keys)
        if name and (name != DECIDE or locks.is_held(number)):
            if name == DECIDE or (name == FINISH and commands[1][2] != b"0"):
                self._ending.add(number)
            return [request]
        return locks.enter(request, keys_of(commands), in_order=not name)

    def lock(
        self,
        request: Request,
        number: int,
        keys: Iterable[bytes] | None,
        may_wait: bool,
        now_ms: int,
    ) -> list[Request]:
        """Do as `admit` for an OPEN, whose locks are in no log entry. None stands for all keys."""
        request.opens, request.waits_until_ms = number, now_ms + self._wait_ms
        if not may_wait and self._locks.would_wait(keys, self._ending):
            request.refuse(HELD)
            return [request]
        return self._locks.hold(request, number, keys)

    def extend(self, number: int, keys: Iterable[bytes]) -> bool:
        """Add keys to the locks of a transaction; return False if it would have to wait."""
        return self._locks.extend(number, keys)

    def unlock(self, number: int, now_ms: int) -> list[Request]:
        """Release the locks of an OPEN, and return the requests whose wait has ended."""
        return self._without_late(self._locks.release(number, now_ms), now_ms)

    def is_held(self, number: int) -> bool:
        """Tell whether a transaction has locks."""
        return self._locks.is_held(number)

    def are_free(self, keys: Iterable[bytes] | None) -> bool:
        """Tell whether no transaction has locked, or waits for, one of some keys."""
        return self._locks.is_idle or not self._locks.would_wait(keys)

    def waiting(self) -> list[Request]:
        """Return the requests that wait."""
        return self._locks.waiting()

    def may_linger(self, request: Request) -> bool:
        """Whether nobody waits for a request that was just admitted, nor for the keys it frees."""
        name, _ = step_of(request.batch.commands)
        return (
            name == FINISH
            and request.batch.commands[1][2] == b"2"
            and not self._locks.waiting_count
        )

    def find(self, request: Request) -> Request | None:
        """Return the earlier attempt of a request if that still waits here."""
        return None if self._locks.is_idle else self._locks.find(request)

    def withdraw(self, request: Request) -> list[Request]:
        """Let a request that waits here wait no longer; return those that need not wait now."""
        return self._locks.withdraw(request)

    def applied(self, requests: list[Request], now_ms: int) -> list[Request]:
        """Return the requests whose wait has ended, since these were applied or came to nothing."""
        ready: list[Request] = []
        for request in requests:
            number = request.holds_for
            if number:
                self._admitted[number] -= 1
                if not self._admitted[number]:
                    del self._admitted[number]
            else:
                name, finished = step_of(request.batch.commands)
                number = finished if name in (FINISH, DECIDE) else 0
                self._ending.discard(number)
            if number and number not in self._machine.holds and number not in self._admitted:
                ready += self._locks.release(number, now_ms)
        return self._without_late(ready, now_ms)

    def end_waits(self, now_ms: int) -> list[Request]:
        """Refuse the steps that have waited for too long; return what may be proposed now."""
        return self._without_late(self._locks.end_waits(now_ms), now_ms)

    def begin(self) -> None:
        """Learn from the state machine what is held, before the first request is admitted."""
        for number, hold in self._machine.holds.items():
            keys = keys_of([(TOGETHER, *hold.watched), *hold.commands])
            if hold.taken is None:
                keys = None
            elif keys is not None:
                keys.update(dict.fromkeys(hold.taken))
            self._locks.hold(None, number, keys)

    def clear(self) -> list[Request]:
        """Forget all, and return the requests that waited: another node leads."""
        self._admitted.clear()
        self._ending.clear()
        return self._locks.clear()

    def _without_late(self, ready: list[Request], now_ms: int) -> list[Request]:
        """Return the requests with refusals in place of the steps that have waited for too long."""
        for request in ready:
            if 0 < request.waits_until_ms < now_ms:
                has_met_script = self.long_script_ms > request.waits_until_ms - self._wait_ms
                request.refuse(BEHIND_SCRIPT if has_met_script else TOO_LATE)
        return ready
