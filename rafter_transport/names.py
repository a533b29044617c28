"""Looks up host names, under a deadline of their own.

The system's resolver waits 5 s for a dead name server before it asks the next, once for each search
domain. A look-up that is part of a deadline for connecting would then never succeed.

A look-up cannot be cancelled, so it runs on a daemon thread of its own. In the pool of an event
loop it would delay other look-ups, work on files, and the exit of the process.
"""

import asyncio
import copy
import ipaddress
import socket
import threading
from concurrent.futures import Future
from typing import Final

LOOK_UP_SECONDS: Final = 60
"""Enough for a dead name server with ten search domains."""
LOOK_UPS_MAX: Final = 256
"""One for each node of the largest cluster."""

_Answer = list[str] | Exception


class Resolver:
    """Runs at most one look-up for each name, and `look_ups_max` in all. Keeps no answers.

    Any number of event loops may share it.
    """

    def __init__(self, look_ups_max: int = LOOK_UPS_MAX, seconds: float = LOOK_UP_SECONDS) -> None:
        self._look_ups_max = look_ups_max
        self._seconds = seconds
        self._lock = threading.Lock()
        self._started: dict[str, tuple[threading.Thread, Future[_Answer]]] = {}

    async def look_up(self, host: str) -> list[str]:
        """Return the IP addresses of a host, at least one, in the order in which to try them.

        An IP address is returned as it is, and so is any host on a loop that `has_no_resolver`.
        Raises OSError, or UnicodeError for a name that cannot be encoded.
        """
        if _is_address(host) or getattr(asyncio.get_running_loop(), "has_no_resolver", False):
            return [host]
        try:
            async with asyncio.timeout(self._seconds):
                answer = await self._join(host)
        except TimeoutError:
            raise TimeoutError(
                f"{host} was not resolved within {self._seconds:g} s: check the name servers"
            ) from None
        if isinstance(answer, Exception):
            raise copy.copy(answer)  # others may raise it too, each with its own traceback
        return answer

    def _join(self, host: str) -> asyncio.Future[_Answer]:
        """Return the answer of the running look-up of a name, or else of a new one."""
        with self._lock:
            self._started = {
                name: (thread, future)
                for name, (thread, future) in self._started.items()
                if not future.done() and thread.is_alive()  # no thread survives a fork
            }
            if host in self._started:
                return asyncio.wrap_future(self._started[host][1])
            if len(self._started) >= self._look_ups_max:
                raise OSError(
                    f"{host} was not resolved, since {len(self._started)} other names await an "
                    "answer: check the name servers"
                )
            answer: Future[_Answer] = Future()
            answer.set_running_or_notify_cancel()  # so that no caller cancels it for the others
            thread = threading.Thread(
                target=lambda: answer.set_result(_ask(host)), name="rafter-look-up", daemon=True
            )
            try:
                thread.start()
            except RuntimeError:  # the interpreter is exiting, or at its limit of threads
                return asyncio.get_running_loop().run_in_executor(None, _ask, host)
            self._started[host] = thread, answer
            return asyncio.wrap_future(answer)


def _is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def _ask(host: str) -> _Answer:
    """Ask the system's resolver, and return its failure instead of raising it."""
    try:
        found = socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM)
    except (OSError, ValueError) as error:
        return copy.copy(error)
    addresses = [
        str(address[0]) + (f"%{address[3]}" if len(address) == 4 and address[3] else "")  # scope
        for *_, address in found
    ]
    return [*dict.fromkeys(addresses)] or OSError(f"{host} has no address")
