"""The supervisor's record of a shard process: its control socket, heartbeat and restarts.

This module forks the process, exchanges messages with it and keeps its state. The supervisor
decides when to start and when to kill it.
"""

from __future__ import annotations

import errno
import logging
import os
import random
import signal
import socket
from collections import deque
from collections.abc import Callable

from rafter_core.log_event import LogEvent
from rafter_transport.ring_pair import ShardEnd
from rafterd import logs
from rafterd.boot import EXIT_FAILURE, ShardBoot
from rafterd.counters import Counter
from rafterd.multiraft.shared import SharedState
from rafterd.shard.control import ControlMessage, receive_control, send_control, send_end

logger = logging.getLogger(f"rafter.{__name__}")

RunShard = Callable[[ShardBoot], int]

RESTART_BASE_SECONDS = 0.1
RESTART_CAP_SECONDS = 5.0
STEADY_SECONDS = 60.0
"""A shard that served this long starts its next backoff from the base."""
HANDOVER_SECONDS_MAX = 10.0
FATAL_COUNT_MAX = 5
FATAL_WINDOW_SECONDS = 60.0

CHILD_SIGNALS_DEFAULT = (signal.SIGTERM, signal.SIGCHLD)
CHILD_SIGNALS_IGNORED = (signal.SIGINT, signal.SIGHUP)
"""A terminal sends these to all processes of the node. The supervisor alone acts on them."""


class ShardProcess:
    """The state of one shard across its restarts. All times are of the monotonic clock."""

    def __init__(self, shard: int, generator: random.Random) -> None:
        self.shard = shard
        self.pid = 0
        self.control: socket.socket | None = None
        self.is_serving = False
        self.has_served = False
        """Whether the present process has served. From then on SIGTERM makes it drain."""
        self.is_being_killed = False
        """Whether the process was killed because it hung, and has not been reaped yet."""
        self.is_congested = False
        """Whether the last `flush` found too many descriptors in transit on the machine."""
        self.restarts = 0
        self.last_exit_code = 0
        """Exit code of the last process; negative: the number of the signal that ended it."""
        self.restart_at: float | None = None
        """When to restart the shard; None while its process runs."""
        self.moved_at = 0.0
        """When the heartbeat last changed, or the process was started."""
        self.served_since = 0.0
        self._heartbeat = 0
        self._failures = 0
        self._fatal_at: deque[float] = deque(maxlen=FATAL_COUNT_MAX)
        self._links_unsent: dict[int, ShardEnd] = {}
        self._messages_unsent: dict[str, tuple[object, ...]] = {}
        self._generator = generator

    @property
    def is_running(self) -> bool:
        """Whether the shard has a process that was not reaped yet."""
        return self.pid != 0

    def on_started(self, pid: int, control: socket.socket, now: float) -> None:
        """Reset the state for a new process."""
        self.pid, self.control = pid, control
        self.restart_at = None
        self.is_serving = self.has_served = self.is_being_killed = False
        self._heartbeat = 0
        self.moved_at = now

    def on_serving(self, now: float) -> None:
        """Handle the message `serving`."""
        self.is_serving = self.has_served = True
        self.served_since = self.moved_at = now

    def on_death(self, status: int, now: float) -> float:
        """Handle the end of the process; return the seconds to wait before the restart.

        The control socket must be closed already.
        """
        assert self.control is None, "a dead shard keeps no control socket"
        if self.is_serving and now - self.served_since >= STEADY_SECONDS:
            self._failures = 0
        self.pid = 0
        self.is_serving = False
        self.last_exit_code = status
        self._drop_unsent()
        ceiling = min(RESTART_CAP_SECONDS, RESTART_BASE_SECONDS * 2 ** min(self._failures, 16))
        self._failures += 1
        return self._generator.uniform(0, ceiling)

    def on_fatal(self, now: float) -> bool:
        """Handle the message `fatal`. Return True if it recurs too often for a restart to help."""
        self._fatal_at.append(now)
        is_full = len(self._fatal_at) == FATAL_COUNT_MAX
        return is_full and now - self._fatal_at[0] <= FATAL_WINDOW_SECONDS

    def read_heartbeat(self, shared: SharedState, now: float) -> None:
        """Read the heartbeat from the shared words, and note whether it has changed."""
        heartbeat = shared.get(self.shard, Counter.HEARTBEAT)
        if heartbeat != self._heartbeat:
            self._heartbeat = heartbeat
            self.moved_at = now

    def silent_seconds(self, now: float) -> float:
        """Return the seconds since the heartbeat last changed."""
        return now - self.moved_at

    def kill(self, number: signal.Signals) -> None:
        """Send a signal to the process, if there is one. Its pid is valid until it is reaped."""
        if self.pid:
            os.kill(self.pid, number)

    def receive(self) -> ControlMessage | None:
        """Receive one control message; None at end of file. Raises as `receive_control` does."""
        if self.control is None:
            return None
        message = receive_control(self.control)
        if message is not None:
            for descriptor in message.descriptors:  # shards send none
                os.close(descriptor)
        return message

    def hand_over_link(self, other: int, link: ShardEnd) -> None:
        """Pass a link to a shard that is in `receive_ends`, wait until it has it, and close it.

        The kernel limits the descriptors in transit as it does the open ones. A shard that does
        not take its link is killed, and gets new links at its restart.
        """
        assert self.control is not None
        self.control.settimeout(HANDOVER_SECONDS_MAX)
        try:
            if not self.is_being_killed:
                send_end(self.control, other, link)
                self.receive()
        except OSError as error:
            reason = f"it takes no link: {error}"
            logger.error(LogEvent("shard killed", shard=self.shard, reason=reason))
            self.is_being_killed = True
            self.kill(signal.SIGKILL)
        finally:
            self.control.setblocking(False)
            link.close()

    def queue_link(self, other: int, link: ShardEnd) -> None:
        """Queue the link to another shard. It replaces an older link that is still unsent."""
        if old := self._links_unsent.pop(other, None):
            old.close()
        self._links_unsent[other] = link

    def queue(self, name: str, *arguments: object) -> None:
        """Queue a control message. It replaces one of the same name that is still unsent."""
        self._messages_unsent[name] = arguments

    @property
    def has_unsent(self) -> bool:
        """Whether queued messages wait until the control socket is writable."""
        return bool(self._links_unsent or self._messages_unsent)

    @property
    def unsent_links(self) -> int:
        """The number of queued links."""
        return len(self._links_unsent)

    def flush(self) -> None:
        """Send queued messages until the control socket is full. Drop them if the shard is dead."""
        self.is_congested = False
        if self.control is None:
            self._drop_unsent()
            return
        try:
            while self._links_unsent:
                other = next(iter(self._links_unsent))
                send_end(self.control, other, self._links_unsent[other])
                self._links_unsent.pop(other).close()
            for name, arguments in [*self._messages_unsent.items()]:
                send_control(self.control, name, *arguments)
                del self._messages_unsent[name]
        except BlockingIOError:
            return
        except OSError as error:
            self.is_congested = error.errno == errno.ETOOMANYREFS
            if not self.is_congested:  # the shard is dying; SIGCHLD follows
                logger.debug(LogEvent("cannot reach shard", shard=self.shard, error=error))
                self._drop_unsent()

    def close_descriptors(self) -> None:
        """Close the control socket and the unsent links, for example in another shard."""
        if self.control is not None:
            self.control.close()
        self._drop_unsent()

    def _drop_unsent(self) -> None:
        for link in self._links_unsent.values():
            link.close()
        self._links_unsent.clear()
        self._messages_unsent.clear()


def fork_shard(boot: ShardBoot, run_shard: RunShard, close_in_child: Callable[[], None]) -> int:
    """Fork one shard and return its pid. The caller then closes its copies of the boot's sockets.

    The child resets its signal handlers, closes the descriptors of the supervisor with
    `close_in_child`, sets up logging for its shard, and exits with the result of `run_shard(boot)`.
    Signals are blocked during the fork. Otherwise the child could write a signal that arrives
    before the reset to the signal pipe of the supervisor, which would act on it.
    """
    handled = {signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGCHLD}
    old_mask = signal.pthread_sigmask(signal.SIG_BLOCK, handled)
    try:
        pid = os.fork()
        if pid == 0:
            _run_child(boot, run_shard, close_in_child, old_mask)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, old_mask)
    return pid


def _run_child(
    boot: ShardBoot,
    run_shard: RunShard,
    close_in_child: Callable[[], None],
    mask: set[signal.Signals | int],
) -> None:
    """Run the shard and exit. This never returns, as the child must not run supervisor code."""
    status = EXIT_FAILURE
    try:
        signal.set_wakeup_fd(-1)
        for number in CHILD_SIGNALS_DEFAULT:
            signal.signal(number, signal.SIG_DFL)
        for number in CHILD_SIGNALS_IGNORED:
            signal.signal(number, signal.SIG_IGN)
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        close_in_child()
        _set_process_name(f"rafterd-shard{boot.shard}")
        log = boot.config.log
        own = boot.config.node.id
        writer = {"gateway": own} if boot.config.is_guest else {"node": own, "shard": boot.shard}
        logs.configure(log.level, log.format, writer)
        status = run_shard(boot)
    except BaseException:
        logger.exception(LogEvent("shard failed"))
    finally:
        os._exit(status)


def _set_process_name(name: str) -> None:
    """Name the process for ps and top. The kernel keeps 15 characters."""
    try:
        with open("/proc/self/comm", "w", encoding="ascii") as file:
            file.write(name)
    except OSError:
        return
