"""What a replica remembers of its snapshots, to decide about the next. None of it is stored."""

from dataclasses import dataclass


@dataclass(slots=True)
class SnapshotHistory:
    """Begins anew with each snapshot that is loaded. `rafterd.multiraft.snapshot` maintains it."""

    changed_index: int
    """The newest snapshot whose state may differ from that of the one before."""
    swept_index: int
    """What `changed_index` was at the last sweep. The next removes all that is older."""
    expired_index: int = 0
    """The log is not retained before this index."""
    regular_indexes: tuple[int, ...] = ()
    """The snapshots that would be retained without early ones, oldest first; empty if the same."""
    early_bytes: int = 0
    """The payload bytes that early snapshots have covered since the last regular one."""
    cost_seconds: float = 0.0
    """What the last snapshot has cost; 0 if none was taken."""
    used_bytes: int | None = None
    """The machine's `used_bytes` at the newest snapshot."""
    due_seconds: float | None = None
    """When an early snapshot is due."""
    early_after_seconds: float = 0.0
    """No early snapshot begins before this time, since one has failed."""
