"""The errors of the core, by their cause.

- A request: RequestRefused with its subclasses NotLeader, ProposalDropped, ReadDropped and
  TransferRefused; ConfigError and ConfChangeError. The state is unchanged.
- A peer: StepError with its subclasses, and DecodeError. The state is unchanged. Drop the message,
  and count it.
- The storage, which does not have something: Compacted, Unavailable, SnapshotOutOfDate,
  SnapshotUnavailable.
- A defect: InvariantError. The state can no longer be trusted, so the process stops and recovers.
  Its subclass LogContradicted stops one group for good, since a restart would find the same log.
"""


class RaftError(Exception):
    """Base of every error that the core raises."""


class ConfigError(RaftError, ValueError):
    """A value of the configuration is impossible. The text names it and says what is allowed."""


class RequestRefused(RaftError):
    """A request was refused and had no effect. It is safe to repeat it, here or on another node.

    `RawNode.step` raises it too, for a request that another node forwarded to this one.
    """


class NotLeader(RequestRefused):
    """The request needs a leader, and this node knows none."""


class ProposalDropped(RequestRefused):
    """The proposal was not appended and never will be: proposing it again is safe."""


class ReadDropped(RequestRefused):
    """The read was not started: too many others wait to be confirmed, or no leader is known."""


class TransferRefused(RequestRefused):
    """Leadership cannot be handed to that node."""


class ConfChangeError(RaftError, ValueError):
    """The present membership does not allow this change."""


class StepError(RaftError):
    """A peer sent a message that no correct peer sends. It had no effect."""


class PeerNotFound(StepError):
    """A response came from a node that is not a member, perhaps because it was removed."""


class LocalMessage(StepError):
    """Another node sent a message of a kind that must never leave its node."""


class DecodeError(RaftError, ValueError):
    """Bytes from a peer or a disk cannot be decoded."""


class Compacted(RaftError):
    """The requested index precedes the first one in storage."""


class Unavailable(RaftError):
    """The requested index follows the last one in storage."""


class SnapshotOutOfDate(RaftError):
    """The storage holds a newer snapshot than the one it was given."""


class SnapshotUnavailable(RaftError):
    """There is no snapshot at the moment. Ask again later."""


class InvariantError(RaftError):
    """A guarantee of the protocol is broken, by a defect here or in the driver.

    Stop, answer nothing more, and recover from the storage: going on could lose data. The core
    itself never catches this error.
    """


class LogContradicted(InvariantError):
    """Entries are missing that this replica acknowledged and that the leader has committed.

    The disk has lost what was synced, perhaps votes too. The replica must not vote or acknowledge
    again. Replace the node by an empty one while the other replicas have the data.
    """
