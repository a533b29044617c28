"""The snapshot of a replicated class.

It is a sequence of length-prefixed frames: a `Header`, then `[attribute, part, correction]`. The
first format, which groups write under the rules of 0.4.0, has no `Progress` and no corrections.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final, NamedTuple

import msgspec

from rafterd.objects.agreements import Agreement, VersionError
from rafterd.objects.copies import Checkpoint
from rafterd.objects.corrections import Comparer, Correction
from rafterd.objects.fields import Field
from rafterd.objects.shapes import CODING_ERRORS, encode

FIRST_FORMAT: Final = "rafter-object-1"
FORMAT: Final = "rafter-object-2"
_LENGTH: Final = struct.Struct("<Q")


class Progress(msgspec.Struct):
    """The replicated counters of an object."""

    calls: int = 0
    """How many commands and timers have run."""
    outcomes: int = 0
    """A running hash of which have raised. It begins anew with the rules that ignore results."""
    timer_failures: int = 0
    upgrade_failures: int = 0
    upgrade_seconds: float = 0.0
    """The log time from which a failed upgrade is tried again."""
    is_unsettled: bool = False
    """Whether the log has yet to confirm the outcome of an upgrade."""


class Header(NamedTuple):
    """All that a snapshot has besides the attributes."""

    format: str
    agreement: Agreement
    used: list[str]
    now: float
    alarm: float
    progress: Progress | None = None

    def packed(self) -> bytes:
        """Return the first frame."""
        return encode(self[:-1] if self.format == FIRST_FORMAT else self)


class _Part(NamedTuple):
    name: str
    packed: bytes
    correction: Correction | None = None


_read_part: Final = msgspec.msgpack.Decoder(_Part).decode


class StateCapture:
    """Writes the `fields` of a checkpoint. `chunks` raises TypeError if it would change a value.

    `on_change` hears of the first value that is stored as an equal one of another type, or gets an
    empty text at the end.
    """

    def __init__(
        self,
        header: Header,
        fields: Mapping[str, Field],
        checkpoint: Checkpoint | None,
        comparer: Comparer | None,
        on_change: Callable[[str], None] = lambda _: None,
    ) -> None:
        self._on_change = on_change
        self._header = header.packed()
        self._fields = fields
        self._checkpoint = checkpoint
        self._comparer = comparer

    def chunks(self) -> Iterator[bytes]:
        yield _LENGTH.pack(len(self._header)) + self._header
        if self._checkpoint is None:
            return
        for _ in self._checkpoint.finish():
            yield b""  # the writer may pause
        change = ""
        for name, field in self._fields.items():
            for packed, correction in field.parts(self._checkpoint.values[name], self._comparer):
                frame = encode((name, packed, correction) if correction else (name, packed))
                if not change and self._comparer and (change := self._comparer.change):
                    self._on_change(f"in {field.where}, {change}")
                yield _LENGTH.pack(len(frame)) + frame
        if not change:
            self._on_change("")

    def close(self) -> None:
        self._checkpoint = self._comparer = None


class Reader:
    """Reads a snapshot. Raises VersionError if it is not that of a replicated class."""

    def __init__(self, chunks: Iterable[bytes]) -> None:
        self._frames = _frames(chunks)
        try:
            self.header = msgspec.msgpack.decode(next(self._frames, b""), type=Header)
            if self.header.format not in (FIRST_FORMAT, FORMAT):
                raise ValueError(f"it has the format {self.header.format}")
        except CODING_ERRORS as error:
            raise VersionError(f"the snapshot is not that of a replicated class: {error}") from None

    def values(self, fields: Mapping[str, Field]) -> dict[str, Any]:
        """Return the attributes, which must be `fields`."""
        found: dict[str, Any] = {}
        shared: dict[int, Any] = {}
        for name, packed, correction in map(_read_part, self._frames):
            if name not in fields:
                raise VersionError(f"the snapshot has `{name}`, which its version lacks")
            found[name] = fields[name].add_part(found.get(name), packed, correction, shared)
        return {name: found[name] for name in fields}


def _frames(chunks: Iterable[bytes]) -> Iterator[bytes]:
    buffer = bytearray()
    for chunk in chunks:
        buffer += chunk
        while len(buffer) >= _LENGTH.size:
            end = _LENGTH.size + _LENGTH.unpack_from(buffer)[0]
            if len(buffer) < end:
                break
            yield bytes(buffer[_LENGTH.size : end])
            del buffer[:end]
    if buffer:
        raise ValueError("it ends within a frame")
