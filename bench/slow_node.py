"""rafterd on a slow disk: each durable write takes RAFTER_BENCH_SYNC_SECONDS longer."""

from __future__ import annotations

import fcntl
import os
import runpy
import time
from collections.abc import Callable, Sequence

VARIABLE = "RAFTER_BENCH_SYNC_SECONDS"


def slow_down(seconds: float) -> None:
    """Delay the calls of `os` that sync. Modules that are already imported may not notice."""
    pwritev = os.pwritev

    def delayed(sync: Callable[[int], None]) -> Callable[[int], None]:
        def call(descriptor: int) -> None:
            time.sleep(seconds)
            sync(descriptor)

        return call

    def write(descriptor: int, buffers: Sequence[bytes], offset: int, flags: int = 0) -> int:
        if flags & os.RWF_DSYNC or fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_DSYNC:
            time.sleep(seconds)
        return pwritev(descriptor, buffers, offset, flags)

    vars(os).update(fsync=delayed(os.fsync), fdatasync=delayed(os.fdatasync), pwritev=write)


if __name__ == "__main__":
    slow_down(float(os.environ[VARIABLE]))
    runpy.run_module("rafterd", run_name="__main__")
