"""Values of builtin types whose own type says how they are meant.

mypyc cannot compile classes that inherit from builtin ones: these are here, so that the modules
around them are compiled.
"""

from collections.abc import Iterator
from typing import Final

from rafter_kv.results import Result

_SAMPLE: Final = 1000
"""Values of one reply that are measured; the others are taken to be as large on average."""


class Verbatim(bytes):
    """Text for people: a verbatim string in version 3, a bulk string in version 2."""

    __slots__ = ()


class SetReply(list[Result]):
    """A set in version 3, an array in version 2."""

    __slots__ = ()


class LongReply(list[Result]):
    """An array that is encoded as the client takes it: `chunks` yields the bytes of the reply.

    `size_bytes` says about how much memory it keeps until then. `source` is what the chunks
    are made of, for `Slices.let_go` if the client has gone.
    """

    __slots__ = ("_chunks", "_next", "is_begun", "size_bytes", "source")

    def __init__(self, chunks: Iterator[bytes], size_bytes: int = 0, source: object = None) -> None:
        super().__init__()
        self.source = source
        self.size_bytes = size_bytes
        self.is_begun = False
        self._chunks = chunks
        self._next: bytes | None = next(chunks)

    def take(self) -> bytes:
        """Return the next chunk."""
        assert self._next is not None, "it is encoded already"
        self.is_begun = True
        chunk, self._next = self._next, next(self._chunks, None)
        return chunk

    @property
    def is_encoded(self) -> bool:
        """Whether every chunk was taken."""
        return self._next is None


def encoded(reply: bytes) -> LongReply:
    """Return a result that is sent as it is: the bytes of one reply or of several."""
    return LongReply(iter((reply,)), len(reply))


def is_begun(reply: Result) -> bool:
    """Tell whether a part of a reply was taken, and another is left."""
    return type(reply) is LongReply and reply.is_begun and not reply.is_encoded


class RefusedCommand(list[bytes]):
    """A well-formed request that is not to be executed; its one element matches no command.

    It is answered with `reason`; without one the connection is to end there.
    """

    __slots__ = ("reason",)

    def __init__(self, reason: str) -> None:
        super().__init__((b"",))
        self.reason = reason


def value_bytes(replies: list[Result]) -> int:
    """Estimate what replies keep in memory."""
    total = 0
    for reply in replies:
        if type(reply) is bytes:
            total += len(reply)
        elif type(reply) is list and reply:
            sample = reply[:_SAMPLE]
            total += value_bytes(sample) * len(reply) // len(sample)
        elif type(reply) is LongReply:
            total += reply.size_bytes
    return total
