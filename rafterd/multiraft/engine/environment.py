"""A shard's dependencies on the operating system, other than its event loop and sockets.

It is in one place so that the simulation of whole clusters can replace it and run real shards.
"""

import secrets
import time
from collections.abc import Callable
from dataclasses import dataclass

from rafter_storage.file_system import REAL_FILE_SYSTEM, FileSystem
from rafter_storage.portable import elapsed_seconds
from rafterd.multiraft.engine.flusher import MakeFlusher, make_flusher
from rafterd.multiraft.engine.interfaces import Buggify, never
from rafterd.multiraft.engine.resources import Resources, read_resources


@dataclass(frozen=True, slots=True)
class Environment:
    """The machine of one shard; by default the real one.

    `random_bits(n)` returns n random bits. `elapsed_seconds` includes the time for which the
    machine was suspended. `monotonic_seconds` is the event loop's clock, read anew: it need not
    include that time, and costs a third as much.
    """

    files: FileSystem = REAL_FILE_SYSTEM
    wall_seconds: Callable[[], float] = time.time
    elapsed_seconds: Callable[[], float] = elapsed_seconds
    random_bits: Callable[[int], int] = secrets.randbits
    make_flusher: MakeFlusher = make_flusher
    buggify: Buggify = never
    resources: Callable[[], Resources] = read_resources
    cpu_seconds: Callable[[], float] = time.thread_time
    monotonic_seconds: Callable[[], float] = time.monotonic
