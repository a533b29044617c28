"""What a command says that waits for keys, such as BLPOP, and how it is called."""

from __future__ import annotations

from typing import NamedTuple

from mypy_extensions import mypyc_attr

from rafter_kv.results import Result


class AwaitedKeys(NamedTuple):
    """Keys of one group that a command waits for.

    `kind` is the type, as TYPE names it, that makes a key ready. `seen` are, for each key of a
    stream, the last id that the command knows; then a key is ready when it has a later one.
    """

    group: int
    database: int
    kind: str
    keys: list[bytes]
    seen: list[bytes]


@mypyc_attr(allow_interpreted_subclasses=True)
class KeyWaiter:
    """A command that waits, as its connection and `KeyWaits` know it.

    `places` has its keys by group; `number`, and the time at which it began, belong to `KeyWaits`.
    It ends with the `release` of its connection.
    """

    __slots__ = ("began_seconds", "number", "places")

    def __init__(self) -> None:
        self.began_seconds = 0.0
        self.number = 0
        self.places: dict[int, AwaitedKeys] = {}

    def begin(self) -> None:
        """Wait for the keys. Called by the connection, once the commands before are answered."""
        raise NotImplementedError

    def call(self, group: int) -> None:
        """Try now: a key of this group is ready. May be called within `KeyWaits.begin`."""
        raise NotImplementedError

    def queue(self, group: int) -> None:
        """Take note that no key of this group was ready, and that the leader will call."""
        raise NotImplementedError

    def hurry(self) -> None:
        """Wait no longer for groups that have not answered, if another has a ready key."""
        raise NotImplementedError

    def replan(self) -> None:
        """Wait at the groups that own the keys now: the slot table was replaced."""
        raise NotImplementedError

    def expire(self) -> None:
        """Go on without a ready key: the time is over. Called by the connection."""
        raise NotImplementedError

    def unblock(self, result: Result) -> bool:
        """Answer with `result`, and return True, unless the command is being tried just now."""
        raise NotImplementedError

    def abandon(self) -> None:
        """Give up: the client has gone. Called by the connection."""
        raise NotImplementedError


@mypyc_attr(allow_interpreted_subclasses=True)
class KeyWaits:
    """The commands of one shard's clients that wait for keys.

    They are called first come first served for each key, also after a change of leader.
    """

    __slots__ = ()

    def begin(self, waiter: KeyWaiter, group: int) -> None:
        """Let a command wait for its keys in one group, or go on after it was called in vain."""
        raise NotImplementedError

    def end(self, waiter: KeyWaiter) -> None:
        """Let a command wait no longer, in any group. If it begins again, it keeps its age."""
        raise NotImplementedError
