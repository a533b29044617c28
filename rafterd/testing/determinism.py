"""Replaces clocks and randomness during a simulation, so that only the seed decides.

The environment and the loop are already simulated. This covers segment seeds, thread pauses between
chunks, and the timing of loop iterations.
"""

from __future__ import annotations

import contextlib
import gc
import logging
import os
import secrets
import sys
import time
import warnings
from collections.abc import Iterator

from rafterd.testing.world import EPOCH_SECONDS, World


@contextlib.contextmanager
def _no_last_words() -> Iterator[None]:
    """Suppress the warnings about the unfinished tasks of killed processes."""
    hook = sys.unraisablehook
    sys.unraisablehook = lambda _unraisable: None
    try:
        with warnings.catch_warnings():
            # For coroutines whose process was killed before they started.
            warnings.simplefilter("ignore", RuntimeWarning)
            yield
    finally:
        sys.unraisablehook = hook


@contextlib.contextmanager
def determined_by(world: World) -> Iterator[None]:
    """Replace real time and randomness with the simulation's, and silence logging."""
    kept = (
        os.urandom, secrets.randbits, time.time, time.monotonic, time.perf_counter,
        time.time_ns, time.sleep,
    )  # fmt: skip

    def seconds() -> float:
        return world.now if world.clocks is None else world.clocks.seconds()

    def wall_seconds() -> float:
        return EPOCH_SECONDS + world.now if world.clocks is None else world.clocks.wall_seconds()

    os.urandom = world.draw.randbytes
    secrets.randbits = world.random_bits
    time.time = wall_seconds
    time.time_ns = lambda: int(wall_seconds() * 1e9)
    time.monotonic = time.perf_counter = seconds
    time.sleep = lambda _seconds: None
    disabled = logging.root.manager.disable
    logging.disable(logging.CRITICAL)
    # What one simulation leaves behind in cycles is collected at its end, not in the midst of it:
    # finalizers would otherwise run at times that depend on everything before.
    gc.disable()
    is_frozen = gc.get_freeze_count() > 0
    gc.freeze()
    try:
        yield
    finally:
        try:
            with _no_last_words():
                world.end()
                gc.collect()
        finally:
            if not is_frozen:
                gc.unfreeze()
            gc.enable()
            logging.disable(disabled)
            (
                os.urandom, secrets.randbits, time.time, time.monotonic, time.perf_counter,
                time.time_ns, time.sleep,
            ) = kept  # fmt: skip
