"""The lowest layer of `KeySpace`: its observers, and the reports to them."""

from __future__ import annotations

from typing import Final

from mypy_extensions import mypyc_attr

from rafter_kv.data.state.key_changes import EVENT, TOUCHED, WRITTEN
from rafter_kv.data.state.slot_state import MovingSlots
from rafter_kv.data.state.table.key_table import KeyTable
from rafter_kv.results import Arguments

_NOTED: Final = WRITTEN | TOUCHED


@mypyc_attr(allow_interpreted_subclasses=True)
class KeyObserver:
    """Learns of some `kinds` of changes: see `ObservedKeys.observe`. Not replicated.

    After SWAPDB it stays with the keys, unless it `follows_number`. Then it gets SWAPPED from the
    keyspace that it leaves, and again from the one that it joins.
    """

    __slots__ = ("follows_number", "kinds")

    def __init__(self, kinds: int, follows_number: bool = False) -> None:
        self.kinds = kinds
        self.follows_number = follows_number

    def notice(self, keyspace: ObservedKeys, change: int, key: bytes, event: bytes, /) -> None:
        """Take a change. It must not write to the keyspace, but may have it `ignore` this observer.

        The command may be half done, and may report a key several times. So record the key, and
        read its value between entries.
        """
        raise NotImplementedError

    def command_begins(self, command: Arguments, now_ms: int, seed: int) -> None:
        """Take the command that causes the following changes, and its random seed."""
        raise NotImplementedError


class ObservedKeys:
    """Passes changes to the observers of their kind. A kind without any costs one test of a bit."""

    __slots__ = ("_wanted", "moving", "number", "observers", "table")

    def __init__(self, table: KeyTable) -> None:
        self.table = table
        self.number = 0
        """The database number."""
        self.moving: MovingSlots | None = None
        self.observers: list[KeyObserver] = []
        """For reading. The list is never changed in place, so one may leave during a report."""
        self._wanted = 0

    def observe(self, observer: KeyObserver) -> None:
        """Report changes to an observer from now on. Idempotent. See also `Databases.observe`."""
        if observer not in self.observers:
            self._set_observers([*self.observers, observer])

    def ignore(self, observer: KeyObserver) -> None:
        """Undo `observe`. Idempotent."""
        self._set_observers([each for each in self.observers if each is not observer])

    def _set_observers(self, observers: list[KeyObserver]) -> None:
        self.observers, self._wanted = observers, 0
        for observer in observers:
            self._wanted |= observer.kinds

    def is_observed(self, kinds: int) -> bool:
        """Return whether an observer asks for any of these kinds."""
        return self._wanted & kinds != 0

    def hides(self, key: bytes) -> bool:
        """Return whether a key is in a slot that a migration hides, as another group owns it."""
        moving = self.moving
        return moving is not None and moving.is_hidden and moving.has(key)

    def note(self, change: int, key: bytes, event: bytes = b"") -> None:
        """Report a kind of WRITTEN with its keyspace event; for a hidden key, report TOUCHED."""
        if self._wanted & _NOTED:
            is_hidden = self.moving is not None and self.hides(key)
            self.report(TOUCHED if is_hidden else change, key, event)

    def notify(self, event: bytes, key: bytes) -> None:
        """Emit a keyspace event, unless events are off or the key is hidden."""
        if self._wanted & EVENT and not self.hides(key):
            self.report(EVENT, key, event)

    def report(self, change: int, key: bytes = b"", event: bytes = b"") -> None:
        """Pass a change to the observers of its kind."""
        for observer in self.observers:
            if observer.kinds & change:
                observer.notice(self, change, key, event)
