"""Defragments a shard whose resident memory has outgrown its data.

A pass moves all data into the gaps between other data, and returns the pages that become free.
"""

import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Final

WASTE_BYTES_MIN: Final = 8 << 20
_WASTE_SHARE: Final = 10
"""A pass is due once the waste has grown by 1/N of the data."""
PATIENCE_SECONDS: Final = 1.5
"""Waste that goes away sooner was buffers, or free pages that a trim has returned."""
SLICE_SECONDS: Final = 0.002
_USEFUL_SHARE: Final = 10
_FUTILE_SHARE: Final = 100
"""Passes take at most 1/N of the time, unless the data shrinks or the waste keeps rising."""


@dataclass(eq=False, repr=False, kw_only=True)
class Defragmenter:
    """Decides when a pass is due, and runs it in slices that take up to a third of the time."""

    measure: Callable[[], tuple[int, int]]
    """Returns the size of the data, and the waste: resident memory that nothing accounts for."""
    is_frozen: Callable[[], bool]
    """Whether a snapshot keeps old values, which look like waste."""
    make_pass: Callable[[], Iterator[bool | None]]
    """A pass yields True to wait for the next `poll`."""
    call_later: Callable[[float, Callable[[], None]], object]
    now_seconds: Callable[[], float] = time.monotonic

    def __post_init__(self) -> None:
        self._pass: Iterator[bool | None] | None = None
        self._is_waiting = False
        self._accepted_bytes = 0  # the waste that a pass could not remove
        self._waste_before_bytes = self._data_max_bytes = 0
        self._calm_seconds = self._polled_seconds = self.now_seconds()
        self._rested_seconds = self._work_seconds = 0.0

    def poll(self) -> None:
        """Begin a pass if that is due. Call it at least once a second."""
        (data_bytes, waste_bytes), now_seconds = self.measure(), self.now_seconds()
        passed_seconds, self._polled_seconds = now_seconds - self._polled_seconds, now_seconds
        self._data_max_bytes = max(self._data_max_bytes, data_bytes)
        if self._pass is not None:
            if self._is_waiting:
                self._work()
            return
        self._accepted_bytes = min(self._accepted_bytes, waste_bytes)
        tolerance = _tolerance(data_bytes)
        is_urgent = (
            self._data_max_bytes - data_bytes > tolerance
            or waste_bytes - self._waste_before_bytes > tolerance
        )
        if waste_bytes - self._accepted_bytes < tolerance:
            self._calm_seconds = now_seconds
        elif self.is_frozen():
            self._calm_seconds += passed_seconds
        elif now_seconds - self._calm_seconds >= PATIENCE_SECONDS and (
            is_urgent or now_seconds >= self._rested_seconds
        ):
            self._waste_before_bytes, self._data_max_bytes = waste_bytes, data_bytes
            self._pass, self._work_seconds = self.make_pass(), 0.0
            self._work()

    def _work(self) -> None:
        assert self._pass is not None
        began_seconds = self.now_seconds()
        for must_wait in self._pass:
            seconds = self.now_seconds() - began_seconds
            if must_wait or seconds >= SLICE_SECONDS:
                self._work_seconds += seconds
                self._is_waiting = bool(must_wait)
                if not must_wait:
                    self.call_later(2 * SLICE_SECONDS, self._work)
                return
        self._pass, self._calm_seconds = None, self.now_seconds()
        data_bytes, waste_bytes = self.measure()
        if self._waste_before_bytes - waste_bytes >= _tolerance(data_bytes) // 2:
            self._accepted_bytes, share = 0, _USEFUL_SHARE
        else:
            self._accepted_bytes, share = min(self._waste_before_bytes, waste_bytes), _FUTILE_SHARE
        self._rested_seconds = self._calm_seconds + share * self._work_seconds


def _tolerance(data_bytes: int) -> int:
    return max(WASTE_BYTES_MIN, data_bytes // _WASTE_SHARE)
