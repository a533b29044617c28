"""The flusher: makes write jobs durable, one at a time, without stopping the event loop.

A sync takes from 0.1 ms to tens of milliseconds. On a thread of its own it leaves the loop free for
reads, heartbeats and elections; inline it saves the hand-over, which may take longer than the sync,
and blocks the loop meanwhile. `storage.sync` chooses, or decides by measured sync times. All run
one job at a time: meanwhile other writes gather and become the next job, which makes group commits
large.
"""

import asyncio
import queue
import threading
import time
from collections.abc import Callable
from typing import Final, Protocol

INLINE_SECONDS_MAX: Final = 0.005
"""How long a job may block the event loop."""
SLOW_DISK_SECONDS: Final = 1.0
"""After a slower job, all jobs run on the thread for this long."""
_perf_counter: Final = time.perf_counter


class Job(Protocol):
    """A unit of work for a flusher, such as `rafter_storage.WriteJob`."""

    @property
    def is_short(self) -> bool:
        """Whether it takes no longer than the disk needs to sync a few bytes."""

    def run(self) -> None:
        """Write and sync; raises when anything fails."""


class Flusher(Protocol):
    """Runs one job at a time, and then calls an `OnDone` on the loop. Called by `LogWriter`."""

    job_seconds: float
    """The duration of the last job."""

    @property
    def is_busy(self) -> bool:
        """Whether a submitted job has not been reported complete yet."""

    def submit(self, job: Job) -> None:
        """Run `job`; the flusher must not be busy."""

    def close(self) -> None:
        """Wait for the running job and end the thread. Nothing is announced any more."""


OnDone = Callable[[Job, Exception | None], None]
"""Called by a flusher on the loop when a job has ended, with its error if it has failed."""
MakeFlusher = Callable[[str, asyncio.AbstractEventLoop, OnDone], Flusher]
"""Makes a flusher for `storage.sync`, as `make_flusher` does."""


class InlineFlusher:
    """Runs each job on the loop, in the loop iteration after `submit`, and announces it there.

    Not inside `submit`: what the same loop iteration sends, a leader's appends above all, would
    leave only after the sync. The loop hands buffered writes to the sockets between two loop
    iterations.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, on_done: OnDone) -> None:
        self.job_seconds = 0.0
        self._call_soon: Callable[[Callable[[], None]], object] = loop.call_soon
        self._on_done = on_done
        self._busy = False
        self._job: Job | None = None

    @property
    def is_busy(self) -> bool:
        return self._busy

    def submit(self, job: Job) -> None:
        """Run `job` in the next iteration of the loop."""
        if self._busy:
            raise RuntimeError("the flusher runs one job at a time")
        self._busy = True
        self._job = job
        self._call_soon(self._work)

    def _work(self) -> None:
        job, self._job = self._job, None
        if job is not None:
            error, self.job_seconds = _run(job)
            self._busy = False
            self._on_done(job, error)

    def close(self) -> None:
        """Run the job that was submitted last, if it did not run yet."""
        job, self._job = self._job, None
        if job is not None:
            _run(job)


class ThreadFlusher:
    """Runs jobs on a dedicated thread.

    A thread with a queue costs half the CPU of `run_in_executor`.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, on_done: OnDone) -> None:
        self.job_seconds = 0.0
        self._loop = loop
        self._on_done = on_done
        self._busy = False
        self._closed = False
        self._jobs: queue.SimpleQueue[Job | None] = queue.SimpleQueue()
        self._thread = threading.Thread(target=self._work, name="flusher", daemon=True)
        self._thread.start()

    @property
    def is_busy(self) -> bool:
        return self._busy

    def submit(self, job: Job) -> None:
        """Hand `job` to the thread and return."""
        if self._busy:
            raise RuntimeError("the flusher runs one job at a time")
        self._busy = True
        self._jobs.put(job)

    def _work(self) -> None:
        while (job := self._jobs.get()) is not None:
            error, self.job_seconds = _run(job)
            if self._closed:
                return
            self._loop.call_soon_threadsafe(self._announce, job, error)

    def _announce(self, job: Job, error: Exception | None) -> None:
        if self._closed:
            return
        self._busy = False
        self._on_done(job, error)

    def close(self) -> None:
        """Wait for a job that is running, and end the thread."""
        self._closed = True
        self._jobs.put(None)
        self._thread.join()


class AutoFlusher:
    """Runs short jobs on the loop while the disk is quick, and all others on a thread.

    A slow disk is detected when a job takes too long. So the loop is blocked for more than
    INLINE_SECONDS_MAX at most once per SLOW_DISK_SECONDS.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, on_done: OnDone) -> None:
        self._loop = loop
        self._on_done = on_done
        self._inline = InlineFlusher(loop, self._ended)
        self._thread = ThreadFlusher(loop, self._ended)
        self._flusher: InlineFlusher | ThreadFlusher = self._inline
        self._slow_until_seconds = self.job_seconds = 0.0

    @property
    def is_busy(self) -> bool:
        return self._flusher.is_busy

    def submit(self, job: Job) -> None:
        """Run `job` in the next iteration of the loop, or hand it to the thread."""
        if self._flusher.is_busy:
            raise RuntimeError("the flusher runs one job at a time")
        is_quick = job.is_short and self._loop.time() >= self._slow_until_seconds
        self._flusher = self._inline if is_quick else self._thread
        self._flusher.submit(job)

    def _ended(self, job: Job, error: Exception | None) -> None:
        self.job_seconds = self._flusher.job_seconds
        if job.is_short and self.job_seconds > INLINE_SECONDS_MAX:
            self._slow_until_seconds = self._loop.time() + SLOW_DISK_SECONDS
        self._on_done(job, error)

    def close(self) -> None:
        """Wait for a job that is running, or run one that was submitted, and end the thread."""
        self._inline.close()
        self._thread.close()


def _run(job: Job) -> tuple[Exception | None, float]:
    """Run a job; return the error that it ended with, if any, and the seconds that it took."""
    began_seconds = _perf_counter()
    failure: Exception | None = None
    try:
        job.run()
    except Exception as error:  # noqa: BLE001 - handed to the loop, which stops the shard
        failure = error
    return failure, _perf_counter() - began_seconds


def make_flusher(mode: str, loop: asyncio.AbstractEventLoop, on_done: OnDone) -> Flusher:
    """Return the flusher for `storage.sync` = "auto", "thread" or "inline"."""
    if mode == "inline":
        return InlineFlusher(loop, on_done)
    if mode == "thread":
        return ThreadFlusher(loop, on_done)
    return AutoFlusher(loop, on_done)
