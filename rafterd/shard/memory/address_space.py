"""Refuses large requests that do not fit under an address space limit (`ulimit -v`).

A request is copied on its way to the log, and a failed allocation ends a shard. So each shard with
a limit reports what it can still allocate to all others. A request is refused while it arrives if
any shard could not receive it, and by its leader if a replica could not store it. If more
requests reach a leader at once than it can decode, it closes the link, and they are sent again.
"""

import ctypes
import os
import resource
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

from rafter_core.sessions.batch import Batch
from rafter_kv.data.growth_rules import UNLIMITED
from rafter_kv.data.script_requests import has_scripts
from rafter_kv.data.state.string_limit import STRING_BYTES_DEFAULT
from rafter_transport.registry import Registry
from rafterd.counters import Counter
from rafterd.kv_service.leader.kv_group import KvService
from rafterd.multiraft.admin import AdminLinks, AdminMessage, Handlers
from rafterd.multiraft.heap import malloc_trim
from rafterd.multiraft.placement import shard_of_group
from rafterd.multiraft.shared import SharedState
from rafterd.shard.memory.interpreter import MAPPED_BYTES_MIN

COPIES: Final = 2.25
"""What a replica allocates for each byte of a write: the entry, the value and buffers."""
SCRIPT_COPIES: Final = 3
"""What a leader needs in addition to evaluate a script."""
RESERVE_BYTES: Final = 16 << 20
"""Kept for all other work."""
REPORT_SECONDS: Final = 1.0
VALID_SECONDS: Final = 3.0
_STEP_BYTES: Final = 4 << 20
"""A larger change is reported at once."""
_AMPLE_BYTES: Final = 4 << 30
"""No request needs that much."""
_VALUE_BYTES: Final = STRING_BYTES_DEFAULT * 9 // 8
_PROBED_BYTES_MAX: Final = 512 << 20


class Spare(NamedTuple):
    """What a process can still allocate."""

    total_bytes: int = UNLIMITED
    whole_bytes: int = UNLIMITED
    """The part in blocks that hold the longest value. The log needs none of them."""


def measure_spare() -> Spare:
    """Return what the address space limit leaves this process."""
    limit = resource.getrlimit(resource.RLIMIT_AS)[0]
    if limit == resource.RLIM_INFINITY:
        return Spare()
    try:
        with open("/proc/self/statm", "rb") as file:
            mapped_bytes = int(file.read().split()[0]) * os.sysconf("SC_PAGE_SIZE")
    except OSError:  # no descriptor is free
        return Spare(0, 0)
    unmapped_bytes, sizes = limit - mapped_bytes, []
    for block_bytes in (MAPPED_BYTES_MIN, _VALUE_BYTES):
        # Other threads need the reserve even while a block is tried.
        is_tight = 0 <= unmapped_bytes - block_bytes < RESERVE_BYTES
        heap_bytes = _free_heap_bytes(block_bytes + RESERVE_BYTES * is_tight)
        sizes.append(max(0, unmapped_bytes + heap_bytes - RESERVE_BYTES))
    return Spare(max(sizes), sizes[-1])


def _free_heap_bytes(block_bytes: int) -> int:
    """Return the free blocks of a size inside the heap, which stay mapped after data is deleted.

    The allocator uses them first, so allocate blocks, without touching them, until one lies
    elsewhere. That one is unmapped again: see `prepare_process`.
    """
    heap_end = _LIBC.sbrk(0)
    blocks: list[int] = []
    while len(blocks) * block_bytes < _PROBED_BYTES_MAX:
        block = _LIBC.malloc(block_bytes)
        if block is None or block + block_bytes > heap_end:
            _LIBC.free(block)
            break
        blocks.append(block)
    for block in blocks:
        _LIBC.free(block)
    if _LIBC.sbrk(0) > heap_end:
        malloc_trim()
    return len(blocks) * block_bytes


_LIBC: Final = ctypes.PyDLL(None)
_LIBC.sbrk.argtypes, _LIBC.sbrk.restype = [ctypes.c_ssize_t], ctypes.c_void_p
_LIBC.malloc.argtypes, _LIBC.malloc.restype = [ctypes.c_size_t], ctypes.c_void_p
_LIBC.free.argtypes, _LIBC.free.restype = [ctypes.c_void_p], None


class SpareSpace(AdminMessage, tag="spare-space"):
    """What the sending shard can still allocate."""

    size_bytes: int


@dataclass(eq=False, repr=False, kw_only=True)
class AddressSpace:
    """The spare address space of one shard, and what it knows of the others. On its event loop."""

    node: int
    shard: int
    shared: SharedState
    services: Mapping[int, KvService]
    members: Callable[[int], Iterable[int]]
    links: AdminLinks
    registry: Registry
    schedule: Callable[[], None]
    now_seconds: Callable[[], float]
    measure: Callable[[], Spare] = measure_spare

    def __post_init__(self) -> None:
        self.handlers: Handlers = {SpareSpace: self._on_report}
        # By node and shard: the spare bytes, and until when that holds.
        self._reports: dict[tuple[int, int], tuple[int, float]] = {}
        self._told_bytes, self._due_seconds = _AMPLE_BYTES, 0.0

    def may_receive(self, request_bytes: int, missing_bytes: int) -> bool:
        """Return whether a client's request fits, of which `missing_bytes` have yet to arrive."""
        own = self._spare()
        spare_bytes = min([own.total_bytes - missing_bytes, *self._others().values()])
        return missing_bytes * 9 // 8 <= own.whole_bytes and COPIES * request_bytes <= spare_bytes

    def may_decode(self, size_bytes: int) -> bool:
        """Return whether requests from other shards can be decoded, which copies them."""
        return size_bytes <= RESERVE_BYTES // 4 or size_bytes <= self._spare().whole_bytes

    def may_propose(self, group: int, batch: Batch) -> bool:
        """Return whether all replicas can store a write after those that this shard has taken."""
        (own_bytes, whole_bytes), others = self._spare(), self._others()
        size_bytes = len(batch.blob)
        if own_bytes >= UNLIMITED and not others:
            return True
        if isinstance(batch.blob, bytes):
            own_bytes += size_bytes  # one of the copies exists already
        if has_scripts(batch.writes()):
            if SCRIPT_COPIES * size_bytes > whole_bytes:
                return False
            own_bytes -= SCRIPT_COPIES * size_bytes
        spare = [own_bytes]
        for node in self.members(group):
            shard = shard_of_group(group, self.registry.shard_count(node) or 1)
            spare.append(others.get((node, shard), UNLIMITED))
        for service in self.services.values():
            size_bytes += sum([len(request.batch.blob) for request in service.pending_writes()])
        return COPIES * size_bytes <= min(spare)

    def report(self) -> None:
        """Tell the other shards what is left, if that is due. Call it ten times a second."""
        now_seconds, own = self.now_seconds(), self._spare()
        # Two of the copies are whole: the request as it arrives, and its arguments.
        spare_bytes = min(own.total_bytes, int(own.whole_bytes * COPIES / 2), _AMPLE_BYTES)
        is_due = spare_bytes < _AMPLE_BYTES and now_seconds >= self._due_seconds
        if not is_due and abs(spare_bytes - self._told_bytes) < _STEP_BYTES:
            return
        self._told_bytes, self._due_seconds = spare_bytes, now_seconds + REPORT_SECONDS
        for node in self.registry.nodes():
            count = self.shared.shards if node == self.node else self.registry.shard_count(node)
            for shard in range(count or 0):
                if (node, shard) != (self.node, self.shard):
                    SpareSpace(spare_bytes).post(self.links, node, shard)
        self.schedule()

    def _spare(self) -> Spare:
        """Measure, unless the shard has started without a limit."""
        has_limit = self.shared.get(self.shard, Counter.MEMORY_SHARD_SAFE_BYTES)
        return self.measure() if has_limit else Spare()

    def _others(self) -> dict[tuple[int, int], int]:
        now_seconds = self.now_seconds()
        return {peer: size for peer, (size, until) in self._reports.items() if until > now_seconds}

    def _on_report(self, node: int, shard: int, report: SpareSpace) -> None:
        self._reports[node, shard] = report.size_bytes, self.now_seconds() + VALID_SECONDS
