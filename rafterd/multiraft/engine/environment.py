"""A shard's dependencies on the operating system, other than its event loop and sockets.

It is in one place so that the simulation of whole clusters can replace it and run real shards.
"""

import asyncio
import secrets
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

from rafter_storage.file_system import REAL_FILE_SYSTEM, FileSystem
from rafter_storage.portable import elapsed_seconds
from rafterd.multiraft.engine.flusher import Flusher, OnDone, make_flusher
from rafterd.multiraft.engine.interfaces import Buggify, never
from rafterd.multiraft.engine.resources import Resources, read_resources


class MakeFlusher(Protocol):
    """Makes a flusher for `storage.sync`, as `multiraft.engine.flusher.make_flusher` does."""

    def __call__(self, mode: str, loop: asyncio.AbstractEventLoop, on_done: OnDone, /) -> Flusher:
        """Return a flusher that reports completions on `loop`."""


@dataclass(frozen=True, slots=True)
class Environment:
    """The machine of one shard; by default the real one.

    `random_bits(n)` returns n random bits.
    """

    files: FileSystem = REAL_FILE_SYSTEM
    wall_seconds: Callable[[], float] = time.time
    elapsed_seconds: Callable[[], float] = elapsed_seconds
    random_bits: Callable[[int], int] = secrets.randbits
    make_flusher: MakeFlusher = make_flusher
    buggify: Buggify = never
    resources: Callable[[], Resources] = read_resources
    cpu_seconds: Callable[[], float] = time.thread_time
