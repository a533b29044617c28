"""Long arrays that arrive in pieces, and are encoded as the client takes them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from rafter_core.sessions.session import kept_bytes
from rafter_kv.resp.marked_values import LongReply, value_bytes
from rafter_kv.resp.reply_encoding import RESULT_BYTES_LARGE, encode_into
from rafter_kv.results import BY_KEY, MAP, PAIRS, PORTION, SET, Result

CHUNK_BYTES_MAX: Final = 256 << 10
"""A chunk of the reply ends behind the value that makes it as long as this."""
_SAMPLE: Final = 4
"""Pieces whose values are measured."""
_FEW_VALUES: Final = 64
"""Pieces are joined up to this length: each takes a write of its own."""


class LongArray:
    """The pieces of one array. `mark` is that of a list as in `rafter_kv.results`, "" without one.

    A value may be a long array itself, and is a piece of its own then.
    """

    __slots__ = ("_inner", "_pieces", "count", "mark")

    def __init__(self, mark: str = "") -> None:
        self.mark = mark
        self.count = 0
        """The number of values that are there."""
        self._pieces: list[list[Result] | LongArray] = []
        self._inner: list[LongArray] = []

    def add(self, values: list[Result]) -> None:
        """Take the next piece. Pairs and the items of a map are never divided."""
        last = self._pieces[-1] if self._pieces and self.mark != BY_KEY else None
        if isinstance(last, list) and len(last) + len(values) <= _FEW_VALUES:
            self._pieces[-1] = last + values
        else:
            self._pieces.append(values)
        self.count += len(values)

    def take(self, position: int, values: list[Any]) -> None:
        """Take the piece that begins at a position, or a piece of the array that is there.

        Drops what is not the next piece: it is one of an incomplete reply.
        """
        inner = values[0] if len(values) == 1 else None
        if type(inner) is not list or not inner or inner[0] != PORTION:
            if position == self.count and values:
                self.add(values)
            return
        _, mark, inner_position, inner_values = inner
        if position == self.count:
            self._inner.append(LongArray(mark))
            self._pieces.append(self._inner[-1])
            self.count += 1
        last = self._pieces[-1] if self._pieces else None
        if position == self.count - 1 and isinstance(last, LongArray):
            last.take(inner_position, inner_values)

    def whole(self) -> list[Result]:
        """Return the list that stands for a short array of this kind."""
        result: list[Result] = [self.mark] if self.mark else []
        for piece in self._pieces:
            if isinstance(piece, LongArray):
                result.append(piece.whole())
            else:
                result += piece
        return result

    def reply(self, protocol: int) -> LongReply:
        """Return the whole as a reply in version 2 or 3. The pieces are let go as it is sent."""
        return LongReply(self._chunks(protocol), self._size_bytes(), self)

    def pieces(self) -> list[object]:
        """Give up what it consists of, so that it can be freed piece by piece."""
        pieces: list[object] = [*self._pieces, *self._inner]
        self._pieces.clear()
        self._inner.clear()
        return pieces

    def result(self, protocol: int, is_read: bool) -> Result:
        """Return it as `whole` does if it is read or proves short, otherwise as `reply` does."""
        return self.whole() if is_read or self._is_short() else self.reply(protocol)

    def _is_short(self) -> bool:
        only = self._pieces[0] if len(self._pieces) == 1 and self.count <= _FEW_VALUES else None
        return isinstance(only, list) and kept_bytes(only) <= RESULT_BYTES_LARGE

    def _size_bytes(self) -> int:
        """Estimate what it keeps in memory, without a look at all pieces."""
        first = [piece for piece in self._pieces[:_SAMPLE] if not isinstance(piece, LongArray)]
        sample: list[Result] = [*first]
        plain_bytes = value_bytes(sample) * self.count // max(1, sum(map(len, first)))
        return plain_bytes + sum([inner._size_bytes() for inner in self._inner])

    def _chunks(self, protocol: int) -> Iterator[bytes]:
        encoded = [self._head(protocol)]
        has_pairs = self.mark == PAIRS and protocol > 2
        has_keys = self.mark == BY_KEY and protocol == 2
        pieces = self._pieces
        pieces.reverse()
        while pieces:
            piece = pieces.pop()
            if isinstance(piece, LongArray):
                yield b"".join(encoded)
                encoded = []
                yield from piece._chunks(protocol)
                continue
            if has_pairs:
                piece = [piece[at : at + 2] for at in range(0, len(piece), 2)]
            if has_keys and type(piece[0]) is bytes:
                encoded.append(b"*2\r\n")
            done = 0
            while done < len(piece):
                done, _ = encode_into(encoded, piece, done, protocol, CHUNK_BYTES_MAX)
                yield b"".join(encoded)
                encoded = []
        if encoded:
            yield b"".join(encoded)

    def _head(self, protocol: int) -> bytes:
        if protocol > 2:
            if self.mark in (MAP, BY_KEY):
                return b"%%%d\r\n" % (self.count // 2)
            if self.mark == SET:
                return b"~%d\r\n" % self.count
            if self.mark == PAIRS:
                return b"*%d\r\n" % (self.count // 2)
        return b"*%d\r\n" % (self.count // 2 if self.mark == BY_KEY else self.count)
