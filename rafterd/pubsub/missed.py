"""A bounded record of messages that subscribers may have missed."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass, field
from math import inf
from os.path import commonprefix
from typing import Final

import msgspec

from rafter_kv.data.algorithms.patterns import compile_pattern
from rafter_kv.server.front_end.message_hub import PATTERN
from rafter_transport.payload import PayloadError
from rafterd.pubsub.interest import slot_of

CHANNELS_MAX: Final = 256
NAME_BYTES_MAX: Final = 256
_WILDCARD: Final = re.compile(rb"[*?[\\]")


@dataclass(slots=True)
class Missed:
    """The time of the last such message, by its channel. It may claim too much, never too little.

    Channels that do not fit are represented by their common prefix.
    """

    channels: dict[bytes, float] = field(default_factory=dict)
    prefixes: dict[bytes, float] = field(default_factory=dict)
    """At most one."""
    slots: dict[int, float] = field(default_factory=dict)
    """For messages of which only the hash slot is known."""

    def __bool__(self) -> bool:
        return bool(self.channels or self.prefixes or self.slots)

    def add(self, channel: bytes, seconds: float) -> None:
        """Record a message."""
        channels = self.channels
        if channel in channels:
            channels[channel] = max(channels[channel], seconds)
        elif len(channels) < CHANNELS_MAX and len(channel) <= NAME_BYTES_MAX:
            channels[channel] = seconds
        else:
            self.add_prefix(channel[:NAME_BYTES_MAX], seconds)

    def add_prefix(self, prefix: bytes, seconds: float) -> None:
        """Record a message to any channel that begins with a prefix."""
        known, known_seconds = self.prefixes.popitem() if self.prefixes else (prefix, seconds)
        if not prefix.startswith(known):
            known = commonprefix([known, prefix]) or b""  # noqa: RUF071 - these are no paths
        self.prefixes[known] = max(known_seconds, seconds)

    def merge(self, other: Missed) -> None:
        """Record the messages of another record."""
        for channel, seconds in other.channels.items():
            self.add(channel, seconds)
        for prefix, seconds in other.prefixes.items():
            self.add_prefix(prefix, seconds)
        for slot, seconds in other.slots.items():
            self.slots[slot] = max(self.slots.get(slot, seconds), seconds)

    def retimed(self, change: Callable[[float], float]) -> Missed:
        """Return a copy with other times."""
        return Missed(
            {channel: change(seconds) for channel, seconds in self.channels.items()},
            {prefix: change(seconds) for prefix, seconds in self.prefixes.items()},
            {slot: change(seconds) for slot, seconds in self.slots.items()},
        )

    def last_seconds(self, kind: int, name: bytes) -> float:
        """Return the time of the last message that a subscription may have matched."""
        times = [self.slots.get(slot_of(kind, name), -inf)]
        if kind != PATTERN:
            times.append(self.channels.get(name, -inf))
            times += (at for prefix, at in self.prefixes.items() if name.startswith(prefix))
            return max(times)
        matches, start = compile_pattern(name), _WILDCARD.split(name, 1)[0]
        times += (at for channel, at in self.channels.items() if matches(channel))
        times += (
            at
            for prefix, at in self.prefixes.items()
            if start.startswith(prefix) or prefix.startswith(start)
        )
        return max(times)

    def pack(self, now_seconds: float) -> bytes:
        """Encode the record. It has ages in place of times, since the clocks of nodes differ."""
        return msgspec.msgpack.encode(self.retimed(lambda seconds: now_seconds - seconds))

    @staticmethod
    def unpack(packed: bytes, now_seconds: float) -> Missed:
        """Undo `pack`. The transit makes the messages seem newer. Raises PayloadError."""
        try:
            return msgspec.msgpack.decode(packed, type=Missed).retimed(
                lambda age: now_seconds - age
            )
        except msgspec.DecodeError as error:
            raise PayloadError(f"invalid record of missed messages: {error}") from error
