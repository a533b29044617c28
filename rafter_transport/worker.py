"""A worker: many producers push items, and one consumer takes them in batches.

There are two buffers. Producers fill one while the consumer processes the other, then they are
swapped. So batches grow with the load, without a timer, and the number of waiting items is limited.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from typing import Generic, TypeVar

Item = TypeVar("Item")


class WorkerClosedError(Exception):
    """The item was not accepted: the worker is closed, or has failed with the error `__cause__`."""


class Worker(Generic[Item]):
    """Passes pushed items to `process(batch)`, in their order.

    At most `capacity` items wait while at most as many are processed. A batch has all items that
    waited when it began. `process` is awaited for one batch at a time, and must not keep the list.
    All calls come from one event loop.

    The owner runs `run` as a task. After `close` the waiting items are still processed, then `run`
    returns. To drop them, call `close` and cancel `run`.

    `items_total` and `batches_total` count what was passed to `process`, `batch_items_max` is the
    size of the largest batch.
    """

    __slots__ = ("_capacity", "_error", "_filling", "_is_closed", "_is_started", "_process",
                 "_spare", "_waiting", "_wakeup", "batch_items_max", "batches_total",
                 "items_total")  # fmt: skip

    def __init__(self, process: Callable[[list[Item]], Awaitable[None]], *, capacity: int) -> None:
        if capacity < 1:
            raise ValueError(f"capacity = {capacity}: must be at least 1")
        self.items_total = 0
        self.batches_total = 0
        self.batch_items_max = 0
        self._process = process
        self._capacity = capacity
        self._filling: list[Item] = []
        self._spare: list[Item] = []
        # Callers of `push_eventually` while the buffer is full; they come before any later `push`.
        self._waiting: OrderedDict[asyncio.Future[bool], Item] = OrderedDict()
        self._wakeup: asyncio.Future[None] | None = None
        self._is_started = False
        self._is_closed = False
        self._error: Exception | None = None

    @property
    def batch_items_average(self) -> float:
        """The average number of items in a batch; 0 before the first batch."""
        return self.items_total / self.batches_total if self.batches_total else 0.0

    def push(self, item: Item) -> bool:
        """Enqueue the item, or return False if the buffer is full. Raises WorkerClosedError."""
        if self._is_closed:
            raise self._closed_error()
        if len(self._filling) >= self._capacity:
            return False
        self._filling.append(item)
        self._wake()
        return True

    async def push_eventually(self, item: Item) -> None:
        """Wait until the item is enqueued, in call order and before any later `push`.

        Raises WorkerClosedError if the worker ends before that. If the call is cancelled, the item
        is not processed, unless it was taken in the same loop iteration. The worker does not limit
        the number of waiting calls.
        """
        if self.push(item):
            return
        waiter: asyncio.Future[bool] = asyncio.get_running_loop().create_future()
        self._waiting[waiter] = item
        try:
            is_taken = await waiter
        finally:
            self._waiting.pop(waiter, None)
        if not is_taken:
            raise self._closed_error()

    def close(self) -> None:
        """Stop accepting items, and fail waiting calls. Enqueued items are still processed."""
        self._is_closed = True
        while self._waiting:
            waiter, _ = self._waiting.popitem(last=False)
            if not waiter.done():
                waiter.set_result(False)
        self._wake()

    async def run(self) -> None:
        """Process batches until `close`, and then the rest. Called once.

        An exception of `process` ends the worker. It is raised here, and is the cause of the
        WorkerClosedError of later pushes. Items that are not processed by then are lost. The same
        is true if this call is cancelled, which also cancels the current batch.
        """
        if self._is_started:
            raise RuntimeError("the worker runs already, or has run")
        self._is_started = True
        try:
            while await self._wait_for_items():
                batch = self._swap()
                await self._process(batch)
                batch.clear()
                if self._filling:
                    # Let the loop run, even if `process` never waits. And callers whose items the
                    # swap has taken may push again, into the same batch.
                    await asyncio.sleep(0)
        except BaseException as error:
            if isinstance(error, Exception):
                self._error = error
            self._filling.clear()
            self._spare.clear()
            self.close()
            raise

    async def _wait_for_items(self) -> bool:
        """Wait until there is an item; return False once there will be none."""
        while not self._filling:
            if self._is_closed:
                return False
            self._wakeup = asyncio.get_running_loop().create_future()
            try:
                await self._wakeup
            finally:
                self._wakeup = None
        return True

    def _swap(self) -> list[Item]:
        """Return the enqueued items, and admit those of waiting calls."""
        batch, self._filling = self._filling, self._spare
        self._spare = batch
        self.items_total += len(batch)
        self.batches_total += 1
        self.batch_items_max = max(self.batch_items_max, len(batch))
        while self._waiting and len(self._filling) < self._capacity:
            waiter, item = self._waiting.popitem(last=False)
            # A waiting call may be cancelled and not have run since.
            if not waiter.done():
                self._filling.append(item)
                waiter.set_result(True)
        return batch

    def _wake(self) -> None:
        if self._wakeup is not None and not self._wakeup.done():
            self._wakeup.set_result(None)

    def _closed_error(self) -> WorkerClosedError:
        if self._error is None:
            return WorkerClosedError("the worker is closed")
        error = WorkerClosedError(f"the worker has failed: {self._error}")
        error.__cause__ = self._error
        return error
