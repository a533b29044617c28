"""The errors of replicated objects, besides those of groups."""

from typing import Any

from rafterd.library.api.errors import GroupError, NotExecuted


class InvalidArgument(TypeError, ValueError):
    """An argument does not match the method's signature. Nothing was executed."""


class Unsupported(NotExecuted):
    """The group does not have the method, or not all of its members have it yet."""


class Conflict(NotExecuted):
    """Others kept changing what a transaction had read, until its timeout. It wrote nothing."""


class HistoryLost(Exception):
    """A dict does not have the changes after a revision. List it again, and watch from there."""


class LeaseLost(Exception):
    """A lease has expired or was released, so another holder may have the lock."""


class QueueFull(Exception):
    """A queue has reached its capacity. The value was not added."""


class UndecodableValue(GroupError):
    """A stored value does not have the client's type. `packed` is its msgpack encoding.

    From a queue, `message` is its delivery, with `packed` as the value, for `ack` or `nack`.
    """

    packed: bytes = b""
    message: Any = None
