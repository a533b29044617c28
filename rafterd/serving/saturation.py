"""Decides when one shard is too busy to serve all connections of its node."""

import os
from collections.abc import Sequence
from pathlib import Path

SATURATED_PERCENT = 90
FITTING_PERCENT = 70
"""Shards that are less busy than this in sum fit into one, which also saves the forwarding."""
IDLE_PERCENT = 3
"""A shard without clients stays below this."""
FREE_CORES_MIN = 0.75
"""Spreading costs CPU, so it helps only if the machine has some left."""
SAMPLES = 3
"""How many samples in a row must agree on a change."""


class Saturation:
    """Whether the connections should be spread over all shards, from one sample per second."""

    def __init__(self) -> None:
        self.is_saturated = False
        self._samples = 0

    def sample(self, own_percent: int, all_percent: Sequence[int], free_cores: float) -> None:
        """Record the load of this shard and of all shards, and the idle CPU of the machine."""
        if self.is_saturated:
            differs = sum(each for each in all_percent if each > IDLE_PERCENT) < FITTING_PERCENT
        else:
            differs = own_percent >= SATURATED_PERCENT and free_cores >= FREE_CORES_MIN
        self._samples = self._samples + 1 if differs else 0
        if self._samples == SAMPLES:
            self.is_saturated = not self.is_saturated
            self._samples = 0


def idle_seconds() -> float | None:
    """Return the total idle time of the cores that this process may use; None if it is unknown."""
    names = {f"cpu{core}" for core in os.sched_getaffinity(0)}
    try:
        rows = [line.split(maxsplit=6) for line in Path("/proc/stat").read_text().splitlines()]
    except OSError:
        return None
    ticks = sum(int(row[4]) + int(row[5]) for row in rows if row[0] in names)
    return ticks / os.sysconf("SC_CLK_TCK")
