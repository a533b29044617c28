"""The memory limits that follow from the machine, the cgroup and the address space."""

from __future__ import annotations

import os
import re
import resource
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec

from rafterd.config.schema import SHARD_BYTES, Config
from rafterd.multiraft.engine.resources import cgroups

CGROUPS: Final = Path("/sys/fs/cgroup")
OWN_CGROUP: Final = Path("/proc/self/cgroup")
SAFE_PERCENT: Final = 75
_SAFE_BYTES_MIN: Final = 16 << 20
_UNMAPPED_BYTES: Final = 128 << 20
"""The address space that a new shard still needs for threads, libraries and buffers."""


class MaxmemoryError(Exception):
    """The machine has no memory for the data of this node."""


def with_maxmemory(config: Config) -> Config:
    """Return the configuration with a percentage resolved to bytes.

    The percentage is of the memory that is left without the shard processes themselves. Raises
    MaxmemoryError if none is left.
    """
    percent = config.node.maxmemory_percent
    if percent is None:
        return config
    total_bytes = available_bytes()
    data_bytes = total_bytes - config.node.shards * SHARD_BYTES
    if data_bytes <= 0:
        raise MaxmemoryError(
            f"node.maxmemory = {config.node.maxmemory}: there are {total_bytes >> 20} MiB of "
            f"memory, and {config.node.shards} shards need {SHARD_BYTES >> 20} MiB each: "
            "lower node.shards, or add memory"
        )
    node = msgspec.structs.replace(config.node, maxmemory=data_bytes * percent // 100)
    return msgspec.structs.replace(config, node=node)


def safe_bytes(shards: int) -> int:
    """Return the limit of a node without `node.maxmemory`; 0 if the machine's size is unknown."""
    total_bytes = available_bytes()
    return total_bytes and _safe_share(max(total_bytes - shards * SHARD_BYTES, total_bytes // 4))


def safe_shard_bytes(mapped_bytes: int) -> int:
    """Return the limit that RLIMIT_AS sets for a process of this size, or 0."""
    limit = resource.getrlimit(resource.RLIMIT_AS)[0]
    is_limited = limit != resource.RLIM_INFINITY
    return _safe_share(limit - mapped_bytes - _UNMAPPED_BYTES) if is_limited else 0


def _safe_share(free_bytes: int) -> int:
    return max(free_bytes * SAFE_PERCENT // 100, _SAFE_BYTES_MIN)


def available_bytes(own: Path = OWN_CGROUP, root: Path = CGROUPS) -> int:
    """Return the memory of the machine, or the lowest limit of the cgroups of this process."""
    # Where /proc is hidden from a service, some systems return -1.
    pages = max(0, os.sysconf("SC_PHYS_PAGES"))
    sizes = [pages * os.sysconf("SC_PAGE_SIZE"), *_cgroup_limits(own, root)]
    return min(filter(None, sizes), default=0)


def _cgroup_limits(own: Path, root: Path) -> Iterator[int]:
    for top, path in cgroups("memory", own, root):
        # Above memory.high the kernel throttles a process, so that it would miss its heartbeats.
        for name in ("memory.max", "memory.high") if top == root else ("memory.limit_in_bytes",):
            yield from _read_limit(top / path / name)


def _read_limit(path: Path) -> Iterator[int]:
    try:
        text = path.read_text()
    except OSError:
        return
    if re.fullmatch(r"[0-9]+\n?", text):  # "max" is no limit
        yield int(text)
