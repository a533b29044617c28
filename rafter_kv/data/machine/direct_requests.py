"""The requests that bypass a leader's queue, and their reports, as named types.

`rafter_kv.data.script_requests` describes their format. Each request is made from a header that has
passed `is_direct_request`. A report travels as the list of its fields.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from rafter_kv.data.script_requests import (
    AWAITED,
    CALL,
    CLOSE,
    EXECUTE,
    KILL,
    LEASE,
    OPEN,
    READ_INDEX,
    RECALL,
    RENEW,
)
from rafter_kv.results import Arguments

WRITES: Final = 2


class DirectRequest:
    """The decoded header of one of the DIRECT_REQUESTS. Senders use the `encode` of a subclass."""


class WorkspaceRequest(DirectRequest):
    """A request for the workspace of the transaction `number`."""

    def __init__(self, header: Arguments) -> None:
        self.number = int(header[1])


class Open(WorkspaceRequest):
    """Locks `keys`, or with None the whole group, and opens a workspace."""

    def __init__(self, header: Arguments) -> None:
        super().__init__(header)
        self.may_wait = header[2] == b"1"
        self.keys: Arguments | None = None if header[3] == b"1" else header[4:]

    @staticmethod
    def encode(number: int, keys: Iterable[bytes] | None, *, may_wait: bool) -> list[bytes]:
        """Return the header of such a request."""
        return [
            OPEN,
            b"%d" % number,
            b"1" if may_wait else b"0",
            b"1" if keys is None else b"0",
            *(keys or ()),
        ]


class OpenReport(NamedTuple):
    """The result of an `Open`."""

    token: int
    wall_ms: int
    is_full: int


class Call(WorkspaceRequest):
    """Runs the rest of its batch in a workspace, at a time that was taken `age_ms` ago."""

    def __init__(self, header: Arguments) -> None:
        super().__init__(header)
        self.token = int(header[2])
        self.long_kind = int(header[3])
        self.wall_ms = int(header[4])
        self.age_ms = int(header[5])

    @staticmethod
    def encode(number: int, token: int, long_kind: int, wall_ms: int, age_ms: int) -> list[bytes]:
        """Return the header of such a request."""
        return [
            CALL,
            b"%d" % number,
            b"%d" % token,
            b"%d" % long_kind,
            b"%d" % wall_ms,
            b"%d" % age_ms,
        ]


class CallReport(NamedTuple):
    """The result of a `Call`, with the token for the next request."""

    token: int
    writes: int
    """0 without writes, otherwise `WRITES` plus the messages that the call's scripts published."""


class Renew(WorkspaceRequest):
    """Extends the lease of a workspace."""

    def __init__(self, header: Arguments) -> None:
        super().__init__(header)
        self.long_kind = int(header[2])

    @staticmethod
    def encode(number: int, long_kind: int) -> list[bytes]:
        """Return the header of such a request."""
        return [RENEW, b"%d" % number, b"%d" % long_kind]


class Close(WorkspaceRequest):
    """Discards a workspace, and confirms its reads if `token` is current."""

    def __init__(self, header: Arguments) -> None:
        super().__init__(header)
        self.token = int(header[2])

    @staticmethod
    def encode(number: int, token: int = 0) -> list[bytes]:
        """Return the header of such a request."""
        return [CLOSE, b"%d" % number, b"%d" % token]


class Kill(DirectRequest):
    """Stops the long-running scripts of a kind."""

    def __init__(self, header: Arguments) -> None:
        self.long_kind = int(header[1])

    @staticmethod
    def encode(long_kind: int) -> list[bytes]:
        """Return the header of such a request."""
        return [KILL, b"%d" % long_kind]


class Lease(DirectRequest):
    """Extends the leases of prepared transactions."""

    def __init__(self, header: Arguments) -> None:
        self.numbers = [int(word) for word in header[1:] if len(word) < 20 and word.isdigit()]

    @staticmethod
    def encode(numbers: list[int]) -> list[bytes]:
        """Return the header of such a request."""
        return [LEASE, *[b"%d" % each for each in numbers]]


class Recall(DirectRequest):
    """Takes back an attempt that waits for locks, and those before it on its route."""

    def __init__(self, header: Arguments) -> None:
        self.attempt = int(header[1])

    @staticmethod
    def encode(attempt: int) -> list[bytes]:
        """Return the header of such a request."""
        return [RECALL, b"%d" % attempt]


class Awaited(DirectRequest):
    """Reports that other connections wait in a router for the script of a batch."""

    def __init__(self, header: Arguments) -> None:
        self.count = int(header[1])

    @staticmethod
    def encode(count: int) -> list[bytes]:
        """Return the header of such a request."""
        return [AWAITED, b"%d" % count]


class ReadIndex(DirectRequest):
    """Asks for the index at which a follower may answer `count` reads."""

    def __init__(self, header: Arguments) -> None:
        self.count = int(header[1])
        self.used = header[2:]
        """Database and key of a sample of the reads."""

    @staticmethod
    def encode(count: int, used: list[bytes]) -> list[bytes]:
        """Return the header of such a request."""
        return [READ_INDEX, b"%d" % count, *used]


class Execute(DirectRequest):
    """Runs an interactive commit for another shard."""

    def __init__(self, header: Arguments) -> None:
        self.epoch = int(header[1])
        self.lease_seconds = int(header[2])
        self.expects_conflict = header[3] == b"1"
        self.packed_round = header[-1]

    @staticmethod
    def encode(
        epoch: int, lease_seconds: int, packed_round: bytes, *, expects_conflict: bool
    ) -> list[bytes]:
        """Return the header of such a request."""
        return [
            EXECUTE,
            b"%d" % epoch,
            b"%d" % lease_seconds,
            b"1" if expects_conflict else b"0",
            packed_round,
        ]


DIRECT_TYPES: Final[dict[bytes, Callable[[Arguments], DirectRequest]]] = {
    OPEN: Open,
    CALL: Call,
    RENEW: Renew,
    CLOSE: Close,
    KILL: Kill,
    LEASE: Lease,
    RECALL: Recall,
    AWAITED: Awaited,
    READ_INDEX: ReadIndex,
    EXECUTE: Execute,
}
