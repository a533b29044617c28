"""rafter_core: the raft algorithm, without I/O, threads, clocks or randomness of its own.

A driver owns one `RawNode` per group and runs this loop, all on one task:

1. **Inputs.** Call `tick()` at a steady pace, `step(message)` for each message from a peer,
   `propose(payload)`, `read_index(context)` and so on. Inputs only change state in memory.
2. **Take the work.** While `has_ready()`, call `ready()`. Each Ready is handed out once.
3. **Send `messages`** at once. A leader's appends leave here, before its own sync.
4. **Persist** `hard_state`, `snapshot` and `entries` as one unit, in the order of Readys. Entries
   replace any stored entry at or after `entries[0].index`. If `must_sync`, they must be synced to
   the disk. This may run on another thread, while the driver goes on with 1 to 3. It may store
   several Readys at a time, and use one sync for many groups. After a write or sync that failed the
   node must stop: never retry it.
5. **When a Ready is durable** (and every earlier one is), the LogStorage must return its entries;
   then call `storage_done(ready)`, and send its `messages_after_sync`, in either order. Do both for
   every Ready, in order of `number`, even if there was nothing to persist. If there is a
   `snapshot`, the state machine must have recovered from it by then.
6. **Apply** `committed` in order, exactly once, then `apply_done(last index)`. Committed entries
   are durable here already, so this may overlap with storing the same Ready. A proposal succeeded
   when the entry applied at its index has its term; if another entry is applied there, it is lost.
   Decode entries that change the membership with `conf_change.decode`, and call
   `apply_conf_change` and `sync_commit`. The membership belongs in every later snapshot.
7. **Serve reads**: each of `read_states` once its index is applied.
8. Go on with 2: there may be more work now.

That is the asynchronous mode. In the synchronous one (`async_storage_writes=False`) a driver does
one Ready at a time: persist, then send all `messages`, apply, and call `advance()`. A third way is
to send messages to the threads that store and apply: see `rafter_core.storage_messages`.

Nothing is acknowledged before it is durable: this node's own vote and its own copy of an entry
count only from then on. With `messages_wait_for_term` no message of a new term leaves before that
term is durable. After a restart give a new RawNode the same storage and, in `Config.applied`, the
last index that the state machine has applied. The log is applied from the next index on.

There are two ways to bootstrap a group. Either call `bootstrap` on each of the first members: then
the membership is in the log, and a node that joins later starts empty. Or start each of them with a
storage that has the membership at index 0: then a node that joins later must start with the same
membership too, or get a snapshot first.

`rafter_core.errors` says what caused an error. After an InvariantError the node must stop.
"""

from rafter_core.conf_change import Change, ChangeKind, ConfChange, Transition
from rafter_core.config import Config, ReadMode
from rafter_core.entries import (
    NO_NODE,
    NUMBER_MAX,
    Entry,
    EntryKind,
    HardState,
    entry_bytes,
    limit_bytes,
)
from rafter_core.errors import (
    Compacted,
    ConfChangeError,
    ConfigError,
    DecodeError,
    InvariantError,
    LocalMessage,
    LogContradicted,
    NotLeader,
    PeerNotFound,
    ProposalDropped,
    RaftError,
    ReadDropped,
    RequestRefused,
    SnapshotOutOfDate,
    SnapshotUnavailable,
    StepError,
    TransferRefused,
    Unavailable,
)
from rafter_core.membership import Membership
from rafter_core.memory_storage import MemoryStorage
from rafter_core.message_wire import messages_from_wire, messages_to_wire
from rafter_core.messages import Message, MessageKind
from rafter_core.progress import ProgressMode
from rafter_core.raw_node import RawNode
from rafter_core.ready import ReadState, Ready, SoftState
from rafter_core.roles import Role
from rafter_core.serializer import pack_entries, unpack_entries
from rafter_core.snapshot import Snapshot
from rafter_core.state_machine import StateMachine, Update
from rafter_core.status import ProgressStatus, Status
from rafter_core.storage import LogStorage
from rafter_core.trace import TraceEvent, TraceSink

__all__ = [
    "NO_NODE",
    "NUMBER_MAX",
    "Change",
    "ChangeKind",
    "Compacted",
    "ConfChange",
    "ConfChangeError",
    "Config",
    "ConfigError",
    "DecodeError",
    "Entry",
    "EntryKind",
    "HardState",
    "InvariantError",
    "LocalMessage",
    "LogContradicted",
    "LogStorage",
    "Membership",
    "MemoryStorage",
    "Message",
    "MessageKind",
    "NotLeader",
    "PeerNotFound",
    "ProgressMode",
    "ProgressStatus",
    "ProposalDropped",
    "RaftError",
    "RawNode",
    "ReadDropped",
    "ReadMode",
    "ReadState",
    "Ready",
    "RequestRefused",
    "Role",
    "Snapshot",
    "SnapshotOutOfDate",
    "SnapshotUnavailable",
    "SoftState",
    "StateMachine",
    "Status",
    "StepError",
    "TraceEvent",
    "TraceSink",
    "TransferRefused",
    "Transition",
    "Unavailable",
    "Update",
    "entry_bytes",
    "limit_bytes",
    "messages_from_wire",
    "messages_to_wire",
    "pack_entries",
    "unpack_entries",
]
