"""The interface between blocking commands, such as BLPOP, and the code that wakes them."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

from mypy_extensions import mypyc_attr

from rafter_kv.results import Result

ANY_KEY: Final = -1
"""In a wake-up: the leader does not specify which key is ready."""


class AwaitedKeys(NamedTuple):
    """Keys of one group that a command waits for.

    `kind` is the type, as TYPE names it, that makes a key ready. `seen` are, for each key of a
    stream, the last id that the command knows; then a key is ready when it has a later one.
    With a `consumer_group` it is ready when that group has undelivered entries, or is gone. The
    command then takes up to `wanted` entries, or all if that is 0. `is_cross_group` means
    that it also has keys in other groups, so that later commands of its shard may overtake it.
    Unless `claim_ms` is negative, a pending entry that is idle for so long also makes a key ready.
    """

    group: int
    database: int
    kind: str
    keys: list[bytes]
    seen: list[bytes]
    consumer_group: bytes | None = None
    wanted: int = 1
    is_cross_group: bool = False
    claim_ms: int = -1


@mypyc_attr(allow_interpreted_subclasses=True)
class KeyWaiter:
    """A blocked command, as seen by its connection and by `KeyWaits`.

    `places` has its keys by group. `KeyWaits` owns `number` and the start time. It ends by
    releasing its connection.
    """

    __slots__ = ("began_seconds", "number", "places")

    def __init__(self) -> None:
        self.began_seconds = 0.0
        self.number = 0
        self.places: dict[int, AwaitedKeys] = {}

    def begin(self) -> None:
        """Wait for the keys. Called by the connection, once the commands before are answered."""
        raise NotImplementedError

    def call(self, group: int, index: int = ANY_KEY) -> None:
        """Try now: the key at `index` in `places[group]` is the first that is ready there.

        May be called within `KeyWaits.begin`.
        """
        raise NotImplementedError

    def queue(self, group: int) -> None:
        """Record that no key of this group is ready, and that its leader will wake the command."""
        raise NotImplementedError

    def hurry(self) -> None:
        """Wait no longer for groups that have not answered, if another has a ready key."""
        raise NotImplementedError

    def replan(self) -> None:
        """Wait at the groups that own the keys now: the slot table was replaced."""
        raise NotImplementedError

    def expire(self) -> None:
        """Time out. Called by the connection."""
        raise NotImplementedError

    def unblock(self, result: Result) -> bool:
        """Answer with `result`, and return True, unless the command is being tried just now."""
        raise NotImplementedError

    def stop(self, give_up: Callable[[], None]) -> None:
        """Call `give_up` and stop waiting. An attempt in flight may still answer the command."""
        raise NotImplementedError

    def abandon(self) -> None:
        """Give up: the client has gone. Called by the connection."""
        raise NotImplementedError


@mypyc_attr(allow_interpreted_subclasses=True)
class KeyWaits:
    """The blocked commands of one shard's clients.

    They are woken in arrival order for each key, even after a leader change.
    """

    __slots__ = ()

    def note_start(self, waiter: KeyWaiter) -> None:
        """Give a command its place in the order of arrival, before it registers."""

    def begin(self, waiter: KeyWaiter, group: int) -> None:
        """Register a command with one group. Registering again keeps its position."""
        raise NotImplementedError

    def end(self, waiter: KeyWaiter) -> None:
        """Unregister a command from all groups. If it registers again, it keeps its age."""
        raise NotImplementedError
