"""The log of one group, as the raft core reads it."""

from mypy_extensions import mypyc_attr

from rafter_core.entries import Entry, HardState, entries_bytes, limit_bytes
from rafter_core.errors import Compacted, SnapshotUnavailable, Unavailable
from rafter_core.membership import Membership
from rafter_core.snapshot import Snapshot
from rafter_storage.errors import CorruptionError, Damage
from rafter_storage.group_state import GroupLogState
from rafter_storage.index import Slot
from rafter_storage.reader import RecordReader


@mypyc_attr(allow_interpreted_subclasses=True)
class GroupLog:
    """The stored log of one group: `rafter_core`'s `LogStorage`.

    Shows only the writes that are complete. The newest entries are returned from memory; older
    entries are read from disk on the calling thread, and their checksums are verified. Owner thread
    only.

    Raises `Compacted` for indexes below the log, `Unavailable` for indexes above it,
    `CorruptionError` if the bytes on disk are not those that were written, and `StorageError` if
    they cannot be read.
    """

    __slots__ = ("_applied", "_founding", "_index", "_membership", "_reader", "_recent", "_state")

    def __init__(
        self,
        state: GroupLogState,
        founding: Membership,
        applied: int,
        reader: RecordReader,
        membership: Membership | None = None,
    ) -> None:
        self._state = state
        self._index = state.index
        self._recent = state.recent
        self._founding = founding
        self._applied = applied
        self._membership = membership
        self._reader = reader

    @property
    def group(self) -> int:
        return self._state.group

    def initial_state(self) -> tuple[HardState, Membership]:
        """Return the newest complete hard state, and the configuration at the applied index."""
        known = self._membership
        if known is None:
            known = self._state.metadata.membership_at(self._applied)
        return self._state.hard_state, self._founding if known is None else known

    def first_index(self) -> int:
        """Return the first index that the log holds or, when empty, will hold."""
        return self._index.first_index

    def last_index(self) -> int:
        """Return the last index that the log holds; `first_index() - 1` when empty."""
        return self._index.last_index

    def term(self, index: int) -> int:
        """Return the term at `index`. Never touches the disk."""
        log = self._index
        if log.first_index <= index <= log.last_index:
            return log.term(index)
        if index == log.first_index - 1:
            return self._state.metadata.base_term
        if index < log.first_index:
            raise Compacted(f"index {index} is before the first index {log.first_index}")
        raise Unavailable(f"index {index} is beyond the last index {log.last_index}")

    def entries(self, low: int, high: int, bytes_max: int) -> list[Entry]:
        """Return the entries [low, high), as many as fit `bytes_max`, but at least one."""
        log = self._index
        if low < log.first_index:
            raise Compacted(f"index {low} is before the first index {log.first_index}")
        if high > log.last_index + 1:
            raise Unavailable(f"index {high - 1} is beyond the last index {log.last_index}")
        if low >= high:
            return []
        if low >= self._recent.first_index:
            return limit_bytes(self._recent.slice(low, high), bytes_max)
        return self._stored_entries(low, high, bytes_max)

    def snapshot(self) -> Snapshot:
        """Return the newest durable snapshot that the log has recorded, with an empty `data`.

        Raises `SnapshotUnavailable` if there is none.
        """
        metadata = self._state.metadata
        index = metadata.snapshot_index
        if not index:
            raise SnapshotUnavailable(f"group {self.group} has no snapshot yet")
        recorded = metadata.membership_at(index)
        membership = self._founding if recorded is None else recorded
        return Snapshot(index, metadata.snapshot_term, membership)

    def verify_record(self, index: int) -> tuple[int, int]:
        """Read the record of an entry from its file; return the next index and the bytes read.

        `index` must be within the log.
        """
        slot = self._index.slot(self._index.position(index))
        self._reader.forget_record()
        self._read(slot)
        self._reader.forget_record()
        return slot.last_index + 1, slot.length

    def _stored_entries(self, low: int, high: int, bytes_max: int) -> list[Entry]:
        """Return entries from disk, record by record, and the newest ones from memory."""
        picked: list[Entry] = []
        bytes_picked = 0
        position = self._index.position(low)
        while low < high and bytes_picked <= bytes_max:
            if low >= self._recent.first_index:
                picked += self._recent.slice(low, high)
                break
            slot = self._index.slot(position)
            stored = self._read(slot)
            end = min(high, slot.last_index + 1)
            first_index = stored[0].index
            part = stored[low - first_index : end - first_index]
            bytes_picked += entries_bytes(part)
            picked += part
            low = end
            position += 1
        return limit_bytes(picked, bytes_max)

    def _read(self, slot: Slot) -> list[Entry]:
        """Read the record of a slot, and check its entries against the index."""
        group = self._state.group
        stored = self._reader.read(group, slot.sequence, slot.offset, slot.length)
        if stored[0].index > slot.first_index or stored[-1].index < slot.last_index:
            path = self._reader.path(slot.sequence)
            reason = (
                f"the record holds the entries {stored[0].index} to {stored[-1].index}, "
                f"the index expects {slot.first_index} to {slot.last_index}"
            )
            raise CorruptionError(Damage(path, slot.offset, reason), group)
        return stored
