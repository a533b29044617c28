"""Records which shards subscribe to which channels, so that messages go only there.

Channels are counted by hash slots, of which there are 16384, and not by name: what shards know of
each other stays small however many channels there are. A shard may get a message that nobody there
wants, and drops it.
"""

from __future__ import annotations

from binascii import crc_hqx
from collections.abc import Callable, Iterable
from typing import Final, TypeAlias

from rafter_kv.server.front_end.message_hub import CHANNEL, PATTERN
from rafter_kv.slots import SLOT_COUNT

Peer: TypeAlias = tuple[int, int]
"""A shard as (node, shard)."""

ALL_CHANNELS: Final = SLOT_COUNT
"""A pseudo-slot for patterns, which may match a channel in any slot."""
_SLOT_MASK: Final = SLOT_COUNT - 1
_NOBODY: Final[frozenset[Peer]] = frozenset()


def _slot_of(kind: int, name: bytes) -> int:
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

    @property
    def has_news(self) -> bool:
        """Whether a slot still has to be announced."""
        return bool(self._news)

    def add(self, kind: int, name: bytes) -> int:
        """Count a name that has its first subscriber, and return its slot."""
        slot = _slot_of(kind, name)
        self._names[slot] = self._names.get(slot, 0) + 1
        self._idle.discard(slot)
        if slot not in self._announced:
            self._news[slot] = None
        return slot

    def remove(self, kind: int, name: bytes) -> None:
        """Forget a name that has lost its last subscriber."""
        slot = _slot_of(kind, name)
        self._names[slot] -= 1
        if not self._names[slot]:
            del self._names[slot]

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
    """The hash slots of all shards of this node together, as a gateway announces them."""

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
    """The slots that the other shards have announced."""

    def __init__(self) -> None:
        self._peers: dict[int, set[Peer]] = {}  # slot -> shards
        self._slots: dict[Peer, set[int]] = {}

    def change(
        self, peer: Peer, added: Iterable[int], removed: Iterable[int], *, is_whole: bool
    ) -> None:
        """Apply a shard's added and withdrawn slots. `is_whole` replaces the previous set."""
        if is_whole:
            self.forget(peer)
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
            return _NOBODY
        peers = self._peers.get(_slot_of(kind, channel), _NOBODY)
        if kind != CHANNEL or ALL_CHANNELS not in self._peers:
            return peers
        return peers | self._peers[ALL_CHANNELS]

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
