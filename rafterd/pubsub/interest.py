"""Records which shards subscribe to which channels, so that messages go only there.

Channels are counted by hash slots, of which there are 16384, and not by name: what shards know of
each other stays small however many channels there are. A shard may get a message that nobody there
wants, and drops it.
"""

from __future__ import annotations

from binascii import crc_hqx
from collections import deque
from collections.abc import Callable, Iterable
from math import inf
from typing import Final, TypeAlias

from rafter_kv.server.front_end.message_hub import CHANNEL, PATTERN
from rafter_kv.slots import SLOT_COUNT
from rafter_transport.payload import PayloadError

Peer: TypeAlias = tuple[int, int]
"""A shard as (node, shard)."""

ALL_CHANNELS: Final = SLOT_COUNT
"""A pseudo-slot for patterns, which may match a channel in any slot."""
_SLOT_MASK: Final = SLOT_COUNT - 1
_NOBODY: Final[frozenset[Peer]] = frozenset()


def checked_slots(slots: list[object]) -> list[int]:
    """Check a field of an item. Raises PayloadError."""
    checked = [slot for slot in slots if type(slot) is int and 0 <= slot <= ALL_CHANNELS]
    if len(checked) != len(slots):
        raise PayloadError("interest is in hash slots")
    return checked


def slot_of(kind: int, name: bytes) -> int:
    """Return the slot of a channel or a pattern."""
    return ALL_CHANNELS if kind == PATTERN else crc_hqx(name, 0) & _SLOT_MASK


class OwnInterest:
    """The hash slots that have subscribers in this shard, and which of them are announced.

    An unused slot is withdrawn only after a delay, since many clients subscribe for a single reply.
    """

    def __init__(self) -> None:
        self._names: dict[int, int] = {}  # slot -> names
        self._announced: set[int] = set()
        self._news: dict[int, None] = {}
        self._idle: set[int] = set()  # announced, and without names at the last `take_idle`
        self.confirmed_seconds: dict[int, float] = {}
        """By slot with names: since when a client relies on its messages."""
        self.added_total = 0
        self._unconfirmed: deque[int] = deque()  # the slots of the names that were added last

    @property
    def has_news(self) -> bool:
        """Whether a slot still has to be announced."""
        return bool(self._news)

    def add(self, kind: int, name: bytes) -> int:
        """Count a name that has its first subscriber, and return its slot."""
        slot = slot_of(kind, name)
        self._names[slot] = self._names.get(slot, 0) + 1
        self._idle.discard(slot)
        self.added_total += 1
        self._unconfirmed.append(slot)
        if slot not in self._announced:
            self._news[slot] = None
        return slot

    def remove(self, kind: int, name: bytes) -> None:
        """Forget a name that has lost its last subscriber."""
        slot = slot_of(kind, name)
        self._names[slot] -= 1
        if not self._names[slot]:
            del self._names[slot]
            self.confirmed_seconds.pop(slot, None)

    def confirm(self, added_total: int, now_seconds: float) -> None:
        """Record the confirmation of the names that were added up to a value of `added_total`."""
        while len(self._unconfirmed) > self.added_total - added_total:
            if (slot := self._unconfirmed.popleft()) in self._names:
                self.confirmed_seconds.setdefault(slot, now_seconds)

    def holds(self, slot: int) -> bool:
        """Return whether a slot is announced, or about to be."""
        return slot in self._announced or slot in self._news

    def take_news(self) -> list[int]:
        """Return the slots to announce, which count as announced from now on."""
        news, self._news = [*self._news], {}
        self._announced.update(news)
        return news

    def take_idle(self) -> list[int]:
        """Return the slots to withdraw: those without names now and at the last call."""
        idle = {slot for slot in self._announced if slot not in self._names}
        given_up = sorted(idle & self._idle)
        self._announced.difference_update(given_up)
        self._idle = idle.difference(given_up)
        return given_up

    def announced(self) -> list[int]:
        """Return all slots that are announced, or about to be."""
        return sorted(self._announced)


class NodeInterest:
    """The hash slots of all shards of this node together, as an inlet announces them."""

    def __init__(self, is_wanted: Callable[[int], bool]) -> None:
        self._is_wanted = is_wanted
        self._announced: set[int] = set()
        self._news: set[int] = set()
        self._doubted: set[int] = set()

    @property
    def has_news(self) -> bool:
        """Whether a slot still has to be announced."""
        return bool(self._news)

    def change(self, added: Iterable[int], removed: Iterable[int]) -> None:
        """Handle the slots that one shard has added and withdrawn."""
        self._news.update(slot for slot in added if slot not in self._announced)
        self._doubted.update(removed)

    def take_news(self) -> list[int]:
        """Return the slots to announce, which count as announced from now on."""
        news, self._news = sorted(self._news), set()
        self._announced.update(news)
        return news

    def take_idle(self) -> list[int]:
        """Return the slots to withdraw."""
        idle = sorted(slot for slot in self._doubted if not self._is_wanted(slot))
        self._doubted.clear()
        self._announced.difference_update(idle)
        self._news.difference_update(idle)
        return idle

    def announced(self) -> list[int]:
        """Return all slots that are announced."""
        return sorted(self._announced)


class OthersInterest:
    """The slots that the other shards have announced, and when this shard has relied on that."""

    def __init__(self) -> None:
        self._peers: dict[int, set[Peer]] = {}  # slot -> shards
        self._slots: dict[Peer, set[int]] = {}
        self.restarted: set[Peer] = set()
        """The shards whose slots are those of a process that has ended."""
        self._used: set[int] = set()  # the slots of the messages since the last `note_time`
        self._used_seconds: dict[int, float] = {}
        # Without any interest, messages are not worth the calculation of their slots.
        self._is_used_blindly = False
        self._blindly_seconds = self._last_seconds = -inf

    def change(
        self, peer: Peer, added: Iterable[int], removed: Iterable[int], *, is_whole: bool
    ) -> None:
        """Apply a shard's added and withdrawn slots. `is_whole` replaces the previous set."""
        if is_whole:
            self.forget(peer)
            self.restarted.discard(peer)
        slots = self._slots.setdefault(peer, set())
        for slot in added:
            slots.add(slot)
            self._peers.setdefault(slot, set()).add(peer)
        for slot in removed:
            slots.discard(slot)
            self._discard(slot, peer)

    def forget(self, peer: Peer) -> None:
        """Forget all that a shard has announced."""
        for slot in self._slots.pop(peer, ()):
            self._discard(slot, peer)

    def listeners(self, kind: int, channel: bytes) -> frozenset[Peer] | set[Peer]:
        """Return the shards that may want a message. The caller does not change the set."""
        if not self._peers:
            self._is_used_blindly = True
            return _NOBODY
        slot = slot_of(kind, channel)
        self._used.add(slot)
        peers = self._peers.get(slot, _NOBODY)
        if kind != CHANNEL or ALL_CHANNELS not in self._peers:
            return peers
        return peers | self._peers[ALL_CHANNELS]

    def note_any(self) -> None:
        """Record a message of any slot."""
        self._is_used_blindly = True

    def note_time(self, now_seconds: float) -> None:
        """Give the latest messages a time. Call it several times a second."""
        if self._is_used_blindly:
            self._blindly_seconds = self._last_seconds = now_seconds
            self._is_used_blindly = False
        if self._used:
            self._used_seconds.update(dict.fromkeys(self._used, now_seconds))
            self._last_seconds = now_seconds
            self._used.clear()

    def skipped(self, peer: Peer, slots: list[int], now_seconds: float) -> dict[int, float]:
        """Return by slot the time of the last message that a shard did not get. Precedes `change`.

        The shard may have confirmed its subscriptions before that, if this one was silent.
        """
        self.note_time(now_seconds)
        known = () if peer in self.restarted else self._slots.get(peer, ())
        times = {}
        for slot in slots:
            used = (
                self._last_seconds if slot == ALL_CHANNELS else self._used_seconds.get(slot, -inf)
            )
            if slot not in known and (seconds := max(used, self._blindly_seconds)) > -inf:
                times[slot] = seconds
        return times

    def slots_of(self, peer: Peer) -> set[int] | None:
        """Return the slots of a shard; None if it has made no announcement."""
        return self._slots.get(peer)

    def has_slot(self, node: int, slot: int) -> bool:
        """Return whether any shard of a node has announced a slot."""
        return any(peer[0] == node for peer in self._peers.get(slot, _NOBODY))

    def subscribed(self) -> list[Peer]:
        """Return the shards that have announced anything."""
        return [peer for peer, slots in self._slots.items() if slots]

    def _discard(self, slot: int, peer: Peer) -> None:
        peers = self._peers.get(slot)
        if peers is not None:
            peers.discard(peer)
            if not peers:
                del self._peers[slot]
