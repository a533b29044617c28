"""Parse the requests of one connection, and encode replies: the Redis protocol, versions 2 and 3.

Compiled, `rafter_kv.resp.request_splitter` parses ordinary requests, and leaves all else to
`rafter_kv.resp.slow_parser.SlowParser`, which has Redis's limits and texts.

Interpreted, that would be too slow, so hiredis parses instead, behind a guard that passes only
input that it handles exactly as Redis does. hiredis parses *replies*: it accepts nested arrays,
status lines and sets within a request, and allocates whatever length a header declares. So it
receives a read only at a request boundary, if all headers are sane and no other element type
appears. Everything else, including a request split across reads, goes to the slow parser. hiredis
therefore retains no bytes between reads.
"""

import re
from collections.abc import Callable
from itertools import chain
from typing import Final

import hiredis

from rafter_kv.compilation import is_compiled
from rafter_kv.resp.request_splitter import split_requests
from rafter_kv.resp.slow_parser import (
    ParserLimits,
    SlowParser,
    refuse_long_argument,
)

_IS_COMPILED: Final = is_compiled()
_NOT_ENOUGH: Final = object()
# Appended to each read. If it is parsed unchanged, the read ended at a request boundary. hiredis
# cannot report that, since its buffer is also empty between array elements.
_MARK: Final = b":0\r\n"
_FIRST_HEADER: Final = re.compile(rb"\*[1-9][0-9]{0,5}\r\n\$")
# A header that does not begin a request of at least one bulk, or one at a place where no header
# belongs: hiredis does not look at the two bytes behind a bulk, so it need not follow a line end.
_ODD_HEADER: Final = re.compile(rb"\*(?:(?<=\n\*)(?![1-9][0-9]{0,5}\r\n\$)|(?<!\n\*)[0-9]+\r)")
# Types that hiredis makes containers for, of any size a header says.
_ODD_CONTAINER: Final = re.compile(rb"[~>|%][0-9]+\r")
# Types that it returns as bytes; the remaining ones are told by the type of what it returns.
_ODD_LINE: Final = re.compile(rb"\n[+=(]")
_PLUS, _EQUALS, _PARENTHESIS, _TILDE, _GREATER, _BAR, _PERCENT = b"+=(~>|%"
_BYTES: Final = frozenset((bytes,))


class RequestParser:
    """Turns the reads of one connection into commands, each a list of its arguments, name first.

    Owned by one connection. Between calls it retains at most the bytes of one incomplete request,
    bounded by `limits.query_buffer_bytes_max`, whatever its headers promise. `is_mid_request`
    tells whether the next read continues a request that has begun.
    """

    __slots__ = (
        "_feed_reader",
        "_gets",
        "_has_data",
        "_limits",
        "_slow",
        "is_mid_request",
        "resumed_bytes",
    )

    _feed_reader: Callable[[bytes], None]
    _gets: Callable[[], object]
    _has_data: Callable[[], bool]

    def __init__(self, limits: ParserLimits | None = None) -> None:
        self._limits = limits or ParserLimits()
        self._slow = SlowParser(self._limits)
        self.is_mid_request = False
        self.resumed_bytes = 0
        """An upper bound on the argument lengths of the last request that spanned several reads."""
        self._renew_reader()

    @property
    def retained_bytes(self) -> int:
        """Bytes held for the request that has not arrived completely."""
        return self._slow.retained_bytes

    def feed(self, data: bytes) -> list[list[bytes]]:
        """Return the commands that `data` completes, in order.

        Answer a RefusedCommand with its reason. Raises ProtocolError, which holds the commands
        before the error; then close the connection and discard the parser.
        """
        commands: list[list[bytes]] = []
        if self.is_mid_request:
            data = self._slow.feed(data, commands, only_first=True)
            self.resumed_bytes = self._slow.longest_bytes
            self.is_mid_request = not self._slow.is_idle
        if data:
            found, rest = _split(data) if _IS_COMPILED else self._read(data)
            if len(data) > self._limits.argument_bytes_max:
                self._refuse_long(found)
            commands += found
            data = rest
        return self._feed_slow(data, commands) if data else commands

    def _feed_slow(self, data: bytes, commands: list[list[bytes]]) -> list[list[bytes]]:
        self._slow.feed(data, commands, only_first=False)
        self.is_mid_request = not self._slow.is_idle
        return commands

    def _read(self, data: bytes) -> tuple[list[list[bytes]], bytes]:
        """Return the commands that hiredis parses, and the remaining bytes.

        Those begin with a request that is incomplete, empty or malformed, or has a non-bulk
        element.
        """
        if not _is_plain(data):
            return [], data
        gets = self._gets
        commands: list[list[bytes]] = []
        append = commands.append
        try:
            feed = self._feed_reader
            feed(data)
            feed(_MARK)
            while type(command := gets()) is list:
                append(command)
        except (hiredis.HiredisError, MemoryError):
            command = None
        is_complete = type(command) is int and command == 0 and not self._has_data()
        if not is_complete:
            self._renew_reader()
        if not set(map(type, chain.from_iterable(commands))) <= _BYTES:
            odd = next(i for i, c in enumerate(commands) if not set(map(type, c)) <= _BYTES)
            del commands[odd:]
            is_complete = False
        rest = b""
        if not is_complete:
            # Accepted input has only one encoding, apart from the two bytes after each bulk string.
            # So encoding it again gives its length.
            done = _encode_requests(commands)
            if data.startswith(done):
                rest = data[len(done) :]
            else:
                commands, rest = [], data
        return commands, rest

    def _refuse_long(self, commands: list[list[bytes]]) -> None:
        limit = self._limits.argument_bytes_max
        for position, command in enumerate(commands):
            if max(map(len, command)) > limit:
                commands[position] = refuse_long_argument(self._limits)

    def _renew_reader(self) -> None:
        reader = hiredis.Reader(notEnoughData=_NOT_ENOUGH)
        self._feed_reader = reader.feed
        self._gets = reader.gets
        self._has_data = reader.has_data


def _split(data: bytes) -> tuple[list[list[bytes]], bytes]:
    """Return the ordinary requests at the start of `data`, and the remaining bytes."""
    commands: list[list[bytes]] = []
    end = split_requests(data, commands)
    return commands, data[end:]


def _is_plain(data: bytes) -> bool:
    """Return whether hiredis can safely parse these bytes, which start at a request boundary.

    It can if every array is a request of up to 999999 arguments, the first of them a bulk string,
    and nothing looks like an element of the types that hiredis mishandles. Binary values may look
    like that too: then the request is parsed slowly, with the same result.
    """
    return (
        _FIRST_HEADER.match(data) is not None
        and _ODD_HEADER.search(data, 1) is None
        # An integer in bytes is a plain memchr, many times as fast as a search by pattern.
        and not (
            (_TILDE in data or _GREATER in data or _BAR in data or _PERCENT in data)
            and _ODD_CONTAINER.search(data)
        )
        and not (
            (_PLUS in data or _EQUALS in data or _PARENTHESIS in data) and _ODD_LINE.search(data)
        )
    )


def _encode_requests(commands: list[list[bytes]]) -> bytes:
    return b"".join(
        b"*%d\r\n" % len(command) + b"".join(b"$%d\r\n%b\r\n" % (len(a), a) for a in command)
        for command in commands
    )
