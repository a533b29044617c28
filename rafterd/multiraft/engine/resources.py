"""Reads the CPU time and memory that the machine and its cgroups leave to this process."""

from __future__ import annotations

import functools
import math
import os
import re
import time
import zlib
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from rafter_storage.portable import allowed_cores

_NO_LIMIT_BYTES: Final = 1 << 62
"""Version 1 of cgroups shows no limit as a huge one."""


class Resources(NamedTuple):
    """One reading. The defaults describe a machine about which nothing is known."""

    cpu_seconds: float = 0.0
    """The CPU time of the calling thread."""
    cores: int = 0
    """The cores that this process may run on."""
    spare_seconds: Mapping[str, float] = {}
    """A counter of unused time for each CPU limit."""
    memory_bytes: int | None = None
    """The available memory."""
    machine: int = 0
    """Equal for the nodes of one machine; 0 if unknown."""

    def free_cores(self, before: Resources, seconds: float) -> float:
        """Return the cores that the tightest limit has left unused since an earlier reading."""
        limits = self.spare_seconds.keys() & before.spare_seconds.keys()
        free = [(self.spare_seconds[key] - before.spare_seconds[key]) / seconds for key in limits]
        return max(0.0, min([float(self.cores), *free]))


def read_resources() -> Resources:
    """Read the real machine."""
    found = resources_under(Path("/"), allowed_cores(), time.monotonic())
    return found._replace(cpu_seconds=time.thread_time())


def resources_under(root: Path, cores: Collection[int], now_seconds: float) -> Resources:
    """Read `proc` and `sys` in a directory. Files that are missing or hidden set no limit."""
    spare: dict[str, float] = {}
    rows = re.findall(r"^cpu(\d+) \d+ \d+ \d+ (\d+) (\d+)", _text(root / "proc/stat"), re.MULTILINE)
    ticks = [int(idle) + int(waiting) for core, idle, waiting in rows if int(core) in cores]
    if ticks:
        spare[f"cores {sorted(cores)}"] = sum(ticks) / os.sysconf("SC_CLK_TCK")
    for top, path in cgroups("cpu", root / "proc/self/cgroup", root / "sys/fs/cgroup"):
        used = [value / 1e6 for value in _numbers(f"{top}/{path}/cpu.stat", "usage_usec ")] or [
            value / 1e9 for value in _numbers(f"{top.parent}/cpuacct/{path}/cpuacct.usage")
        ]
        # Without a quota, a cgroup still shows the load of a machine whose /proc/stat is hidden.
        quota = _quota_cores(f"{top}/{path}") or os.cpu_count()
        if used and quota:
            spare[f"{top}/{path} {quota}"] = quota * now_seconds - used[0]
    machine = _text(root / "proc/sys/kernel/random/boot_id")
    memory_bytes = min(_free_memory(root), default=None)
    return Resources(0.0, len(cores), spare, memory_bytes, zlib.crc32(machine.encode()))


def usable_cores(root: Path) -> int:
    """Return the cores that this process may run on, or a lower cgroup limit, rounded up."""
    found = cgroups("cpu", root / "proc/self/cgroup", root / "sys/fs/cgroup")
    limits = [math.ceil(_quota_cores(f"{top}/{path}")) for top, path in found]
    return min([len(allowed_cores()), *filter(None, limits)])


def cgroups(controller: str, own: Path, root: Path) -> Iterator[tuple[Path, Path]]:
    """Yield mount point and relative path of this process's cgroups and of their ancestors.

    In a container, only the mount point itself may exist.
    """
    return iter(_cgroups_in(_text(own), controller, root))


@functools.lru_cache(maxsize=8)
def _cgroups_in(text: str, controller: str, root: Path) -> tuple[tuple[Path, Path], ...]:
    found: list[tuple[Path, Path]] = []
    for line in text.splitlines():
        _, controllers, name = line.split(":", 2)
        if not controllers or controller in controllers.split(","):
            top, path = root / controller if controllers else root, Path(name.lstrip("/"))
            found += [(top, level) for level in (path, *path.parents)]
    return tuple(found)


def _quota_cores(cgroup: str) -> float:
    names = "cpu.max", "cpu.cfs_quota_us", "cpu.cfs_period_us"
    found = re.match(
        r"\s*(\d+)\s+([1-9]\d*)", " ".join(_text(f"{cgroup}/{name}") for name in names)
    )
    return int(found[1]) / int(found[2]) if found else 0.0


def _free_memory(root: Path) -> Iterator[int]:
    for kibibytes in _numbers(root / "proc/meminfo", "MemAvailable: +"):
        yield kibibytes << 10
    for top, path in cgroups("memory", root / "proc/self/cgroup", root / "sys/fs/cgroup"):
        for limit_name, used_name, cache in (
            ("memory.max", "memory.current", "(?:in)?active_file "),
            ("memory.high", "memory.current", "(?:in)?active_file "),
            ("memory.limit_in_bytes", "memory.usage_in_bytes", "total_(?:in)?active_file "),
        ):
            for limit in _numbers(f"{top}/{path}/{limit_name}"):
                if limit >= _NO_LIMIT_BYTES:
                    continue
                used = sum(_numbers(top / path / used_name))
                yield limit - max(0, used - sum(_numbers(top / path / "memory.stat", cache)))


def _numbers(path: Path | str, prefix: str = "") -> list[int]:
    return [*map(int, re.findall(rf"^{prefix}(\d+)", _text(path), re.MULTILINE))]


def _text(path: Path | str) -> str:
    try:
        with open(path, "rb", buffering=0) as file:
            return file.read().decode(errors="replace")
    except OSError:
        return ""
