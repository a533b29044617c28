"""Reserves memory for what a group's leader has admitted or evaluated, until it is applied."""

from collections.abc import Callable
from typing import Final

from rafter_core.sessions.batch import Batch
from rafter_core.slices import Incremental
from rafter_kv.data.growth_rules import UNLIMITED
from rafter_kv.data.machine.growth import Allowance
from rafter_kv.data.machine.growth_bound import SMALL_BYTES, SMALL_REPLY_BYTES, GrowthBound
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.machine.steps import keys_of
from rafter_kv.server.script_effects.overlay import Overlay
from rafterd.kv_service.leader.lock_admission import KEYS_MAX, LockedKeys
from rafterd.multiraft.routing.requests import Request

_HEAVY_BYTES: Final = 1 << 20
_UNMEASURED_SHARE: Final = 8
"""Batches run unmeasured while their bounds stay below the free memory divided by this.

Bounds are not reserved, so that they refuse nothing, and other groups may count on the same memory.
"""


def _without_limit(_claimed_bytes: int) -> int:
    return UNLIMITED


class MemoryClaims:
    """Keeps short commands from adding more between two measurements than the node can hold."""

    def __init__(self, machine: KeyValueMachine) -> None:
        self.claim: Callable[[int], int] = _without_limit
        """Takes the group's size including reservations, and returns the node's free memory."""
        self.fits: Callable[[Batch], bool] = lambda _batch: True
        """Returns whether the replicas have the address space for a large write."""
        self._machine = machine
        self._reserved: dict[Request, int] = {}
        self._overlays: list[Overlay] = []

    @property
    def overlay_bytes(self) -> int:
        """The growth of the overlays that were given to `free_bytes`, until they are closed."""
        size_bytes = 0
        for overlay in self._overlays:
            size_bytes += max(0, overlay.grown_bytes)
        return size_bytes

    def free_bytes(self, pending: list[Request], overlay: Overlay | None = None) -> int:
        """Return the bytes that the group may still add, after its pending requests and overlays.

        `overlay` counts from now on.
        """
        if self._reserved:
            unapplied, holds = set(pending), self._machine.holds
            self._reserved = {
                request: size_bytes
                for request, size_bytes in self._reserved.items()
                if request in unapplied or request.prepares in holds
            }
        self._overlays = [x for x in self._overlays if x.grown_bytes > 0 and x is not overlay]
        if overlay is not None:
            self._overlays.append(overlay)
        reserved_bytes = sum(self._reserved.values()) + self.overlay_bytes
        return self.claim(self._machine.used_bytes + reserved_bytes)

    def reserve(self, request: Request, size_bytes: int) -> None:
        """Set what a request adds once it is applied, or its transaction has committed."""
        if size_bytes > SMALL_BYTES:
            self._reserved[request] = size_bytes
        else:
            self._reserved.pop(request, None)

    def admit(self, request: Request, pending: list[Request]) -> Incremental[None]:
        """Replace the commands of a request that cost too much, and reserve memory for the rest."""
        allowance = Allowance(self.free_bytes(pending), len(self._reserved))
        batches = [earlier.batch for earlier in pending]
        batch = yield from self._machine.admit(request.batch, batches, allowance)
        request.replace(batch)
        if allowance.taken_bytes:
            self._reserved[request] = allowance.taken_bytes
            self.free_bytes([*pending, request])

    def needs_dry_run(
        self, request: Request, pending: list[Request], locks: LockedKeys, heavy: list[Request]
    ) -> Incremental[bool]:
        """Return whether an admitted request may add or return more than is free.

        It is added to `heavy` if it works through over a megabyte of stored values.
        """
        bound, writes = GrowthBound(self._machine.databases), request.batch.writes()
        yield from bound.add_all(writes)
        own_bytes = bound.total_bytes + self._reserved.get(request, 0)
        is_small = own_bytes <= SMALL_BYTES and bound.reply_bytes <= SMALL_REPLY_BYTES
        if is_small and not bound.has_sources:
            return False
        if bound.worked_bytes > _HEAVY_BYTES:
            heavy.append(request)
        # While it waits, its reservation ends and its sources may grow.
        may_wait = (own_bytes > SMALL_BYTES or bound.has_sources) and not locks.is_idle
        if may_wait and (locks.waiting_count or not locks.are_free(keys_of(writes, KEYS_MAX))):
            return True
        if pending:
            bound = GrowthBound(self._machine.databases)
            for each in [*pending, request]:
                yield from bound.add_all(each.batch.writes())
        free_bytes = self.free_bytes([*pending, request])
        replies_fit = bound.reply_bytes <= max(SMALL_REPLY_BYTES, free_bytes // 2)
        adds_much = bound.total_bytes > max(SMALL_BYTES, free_bytes // _UNMEASURED_SHARE)
        return adds_much or not replies_fit
