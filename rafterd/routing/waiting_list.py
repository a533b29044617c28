"""The commands that wait for keys of one group, at its leader.

BLPOP and its like wait in line, for each key by the moment at which they began. When a key gets
members, as many of them are called as there are members, and each then tries to take one: an
ordinary command, which the log has once. Who is called and gets nothing waits on in its old place.
So a lost call, a lost leader or a lost client loses no member of any key.

The state says nothing yet of a key that a transaction over several groups holds, which may be
executed already. Who begins to wait for it hears only after that whether it is ready.

A waiter for a key that has moved to another group is called: its try learns the new slot table.

The list is no part of the replicated state. The routers tell a new leader of all their waiters.
"""

from bisect import insort
from collections.abc import Callable
from typing import Final, NamedTuple

from rafter_kv.front_end.key_waiter import AwaitedKeys
from rafter_kv.machine.served_machine import ServedMachine

WaiterId = tuple[int, int, int]
"""The node and the shard of the client, and the number that the shard has given."""

Place = tuple[int, bytes]
"""A key in a database."""

CallWaiter = Callable[[WaiterId, bool], None]
"""Tells a waiter that it may try now (True), or that it is in line (False)."""

HolderOf = Callable[[list[bytes]], int]
"""Returns the transaction on whose end the state of keys depends, or 0."""

FOR_ALL: Final = "stream"
"""Reading a stream takes nothing away, so all who wait for it are called."""


class _Turn(NamedTuple):
    """The place of a waiter in a line."""

    began_ms: int
    waiter: WaiterId


class _Waiter:
    """A waiter as the leader knows it."""

    __slots__ = ("awaited", "began_ms", "is_called")

    def __init__(self, awaited: AwaitedKeys, began_ms: int) -> None:
        self.awaited = awaited
        self.began_ms = began_ms
        self.is_called = False


class WaitingList:
    """The waiters of one group. On the shard's loop only.

    Bounded by the connections of all nodes, each of which waits for one command at most.
    """

    __slots__ = ("_call", "_epoch", "_holder_of", "_lines", "_machine", "_unsure", "_waiters")

    def __init__(self, machine: ServedMachine, call: CallWaiter, holder_of: HolderOf) -> None:
        self._machine = machine
        self._epoch = 0
        self._call = call
        self._holder_of = holder_of
        self._waiters: dict[WaiterId, _Waiter] = {}
        self._lines: dict[Place, list[_Turn]] = {}
        # By transaction, those who are told nothing before its end.
        self._unsure: dict[int, list[WaiterId]] = {}

    def __len__(self) -> int:
        return len(self._waiters)

    def begin(self, waiter: WaiterId, awaited: AwaitedKeys, began_ms: int) -> None:
        """Put a waiter in line, by the moment at which its command began, and call it if it may.

        One that is known waits on: it was called and got nothing, or tells of itself again.
        """
        self.end(waiter, is_served=False)
        known = self._waiters[waiter] = _Waiter(awaited, began_ms)
        for key in dict.fromkeys(awaited.keys):  # a command may name a key twice
            place = awaited.database, key
            line = self._lines.get(place)
            if line is None:
                line = self._lines[place] = []
                self._machine.await_key(*place)
            insort(line, _Turn(began_ms, waiter))
        self._tell(waiter, known)

    def _tell(self, waiter: WaiterId, known: _Waiter) -> None:
        """Tell a waiter whether it may try now, once that is known."""
        awaited = known.awaited
        if self._is_misplaced(known):
            self._call_all([(waiter, known)])
            return
        holder = self._holder_of(awaited.keys)
        if holder:
            self._unsure.setdefault(holder, []).append(waiter)
            return
        for key in awaited.keys:
            kind, _ = self._machine.kind_of_key(awaited.database, key)
            if kind in ("", awaited.kind):
                self._look_at((awaited.database, key))
            elif not known.is_called:  # the command is answered with an error
                self._call_all([(waiter, known)])
        if not known.is_called:
            self._call(waiter, False)

    def _is_misplaced(self, known: _Waiter) -> bool:
        """Tell whether a waiter has yet to be called for a key that the group does not own."""
        machine = self._machine
        if known.is_called or not machine.epoch:
            return False
        return not all(machine.owns(key) for key in known.awaited.keys)

    def end(self, waiter: WaiterId, is_served: bool = True) -> None:
        """Take a waiter out of its lines; then others may be called in its place."""
        known = self._waiters.pop(waiter, None)
        if known is None:
            return
        awaited = known.awaited
        for key in dict.fromkeys(awaited.keys):
            place = awaited.database, key
            line = self._lines[place]
            line.remove(_Turn(known.began_ms, waiter))
            if not line:
                del self._lines[place]
                self._machine.forget_key(*place)
            elif known.is_called and is_served:
                self._look_at(place)

    def end_all_of(self, node: int, shard: int) -> None:
        """Take out all waiters of a shard: it is gone, or has to tell again."""
        for waiter in [each for each in self._waiters if each[:2] == (node, shard)]:
            self.end(waiter)

    def clear(self) -> None:
        """Forget all waiters: another node leads, and hears of them from their shards."""
        for place in self._lines:
            self._machine.forget_key(*place)
        self._waiters.clear()
        self._lines.clear()
        self._unsure.clear()

    def look(self) -> None:
        """Call those who may try, after entries were applied."""
        if self._unsure:
            for number in [each for each in self._unsure if each not in self._machine.holds]:
                for waiter in self._unsure.pop(number):
                    known = self._waiters.get(waiter)
                    if known is not None:
                        self._tell(waiter, known)
        if self._lines:
            if self._epoch != self._machine.epoch:
                self._epoch = self._machine.epoch
                self._call_all([it for it in self._waiters.items() if self._is_misplaced(it[1])])
            for place in self._machine.take_touched():
                self._look_at(place)

    def _look_at(self, place: Place) -> None:
        """Call as many waiters for a key as it has members, less those who are called already."""
        kind, free = self._machine.kind_of_key(*place)
        called: list[tuple[WaiterId, _Waiter]] = []
        for turn in self._lines.get(place, ()):
            if free <= 0:
                break
            known = self._waiters[turn.waiter]
            awaited = known.awaited
            if awaited.kind != kind:
                continue
            if kind == FOR_ALL:
                seen = awaited.seen[awaited.keys.index(place[1])] if awaited.seen else b""
                if not self._machine.has_news(*place, seen):
                    continue
            else:
                free -= 1
            if not known.is_called:
                called.append((turn.waiter, known))
        self._call_all(called)

    def _call_all(self, called: list[tuple[WaiterId, _Waiter]]) -> None:
        for waiter, known in called:
            known.is_called = True
            self._call(waiter, True)
