"""The quota of expired keys that a leader writes into its entries."""

from typing import Final

from rafter_kv.data.machine.machine import KeyValueMachine

REMOVALS_MIN: Final = 512
"""The quota of an entry while nothing is urgent: one or two milliseconds of work."""
REMOVALS_PER_ENTRY_MAX: Final = 16384
"""The highest quota of an empty entry. A larger one adds as many deadlines as it can hold."""
_DEADLINE_BYTES_MIN: Final = 4
_QUOTA_MAX: Final = 1 << 19


class ExpiryPace:
    """Decides how much expired data each log entry removes. Runs on the leader.

    While expired data is left over, the group must not grow: the quota doubles with each entry that
    leaves the group above its smallest size since then, and halves otherwise. So removal keeps up
    with any writes, and a million keys that expire together delay a light load only a little.
    """

    __slots__ = ("_machine", "_quota", "_smallest_bytes")

    def __init__(self, machine: KeyValueMachine) -> None:
        self._machine = machine
        self._quota = REMOVALS_MIN
        self._smallest_bytes = 0

    def removals(self, payload_bytes: int) -> int:
        """Return the quota for an entry of this size."""
        return min(self._quota, REMOVALS_PER_ENTRY_MAX + payload_bytes // _DEADLINE_BYTES_MIN)

    def hurry(self) -> bool:
        """Free memory as fast as possible if expired data is left over; return whether it is."""
        machine = self._machine
        deadline_ms = machine.next_deadline_ms if machine.has_expired_data else None
        if deadline_ms is None or deadline_ms > machine.timestamp_ms:
            return False
        self._quota = _QUOTA_MAX
        return True

    def entry_applied(self) -> None:
        """Adjust the quota to what an entry has left."""
        used_bytes = self._machine.used_bytes if self._machine.has_expired_data else 0
        if 0 < self._smallest_bytes <= used_bytes:
            self._quota = min(2 * self._quota, _QUOTA_MAX)
        else:
            self._smallest_bytes = used_bytes
            self._quota = max(self._quota // 2, REMOVALS_MIN)
