"""The CPU clocks of other processes."""

import time
from collections.abc import Iterable


def cpu_time(pids: Iterable[int]) -> float:
    """Return the seconds of processor time that processes have taken."""
    # The clock that clock_getcpuclockid(3) returns for a process on Linux.
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)
