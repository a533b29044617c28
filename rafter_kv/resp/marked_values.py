"""Subclasses of builtin types that select a RESP encoding.

mypyc cannot compile such classes, so they have a module of their own.
"""

from rafter_kv.results import Result


class Verbatim(bytes):
    """Text for people: a verbatim string in version 3, a bulk string in version 2."""

    __slots__ = ()


class SetReply(list[Result]):
    """A set in version 3, an array in version 2."""

    __slots__ = ()


class Encoded(bytes):
    """Bytes that are sent as they are: any number of replies, or a part of one."""

    __slots__ = ()


class RefusedCommand(list[bytes]):
    """A well-formed request that must not run. Its only element matches no command.

    The reply is `reason`. Without one, the connection is closed.
    """

    __slots__ = ("reason",)

    def __init__(self, reason: str) -> None:
        super().__init__((b"",))
        self.reason = reason
