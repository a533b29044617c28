"""Finds the commas and the end of a container without parsing it.

A window of text is reduced to its brackets and commas by methods of `bytes`, which take a few
nanoseconds per byte. The window that has the wanted position is halved until it is short.
"""

import re
from typing import Final

from rafter_core.slices import Incremental

DEPTH_MAX: Final = 128
"""How many arrays and objects may enclose a value. Part of the state machine."""
WINDOW_BYTES: Final = 16 << 10
SCANNED_PER_STEP: Final = 64
UNCOUNTED: Final = 0
ALL: Final = 1 << 40

QUOTE: Final = 0x22
COMMA: Final = 0x2C
OPEN_ARRAY: Final = 0x5B
BACKSLASH: Final = 0x5C
CLOSE_ARRAY: Final = 0x5D
OPEN_OBJECT: Final = 0x7B
CLOSE_OBJECT: Final = 0x7D

_WALKED_BYTES: Final = 32
_SQUARE: Final = bytes.maketrans(b"{}", b"[]")
_BUT_BRACKETS: Final = bytes([code for code in range(256) if code not in b'"[]{}'])
_BUT_COMMAS: Final = _BUT_BRACKETS.replace(b",", b"")
_INNERMOST: Final = re.compile(rb"\[,*\]")


def _without_escapes(text: bytes) -> bytes:
    return text.replace(b"\\\\", b"").replace(b'\\"', b"") if b"\\" in text else text


def _pieces(text: bytes, dropped: bytes, is_in_string: bool) -> list[bytes]:
    """Return the punctuation of a text without escapes: alternately outside and inside strings."""
    marks = text.translate(_SQUARE, dropped)
    return (b'"' + marks if is_in_string else marks).replace(b'""', b"").split(b'"')


def depth_of(text: bytes) -> int:
    """Return the depth of a short text; more than DEPTH_MAX if its brackets do not pair up."""
    marks = b"".join(_pieces(_without_escapes(text), _BUT_BRACKETS, False)[::2])
    depth = 0
    while marks and depth <= DEPTH_MAX:
        marks = marks.replace(b"[]", b"")
        depth += 1
    return depth


class Cursor:
    """Moves forward among the children of one container. Invalid text only misleads it."""

    __slots__ = ("_is_in_string", "_text", "at", "commas", "depth")

    def __init__(self, text: bytes, at: int) -> None:
        """Begin at a child, or at the name of a member."""
        self._text = text
        self._is_in_string = False
        self.at = at
        self.depth = 0
        """How many containers it has entered."""
        self.commas = 0
        """How many of the container's own commas it has passed, while they were counted."""

    @property
    def is_between_children(self) -> bool:
        """Whether it is in no string and no nested container."""
        return not (self.depth or self._is_in_string)

    def seek(self, stop: int, comma: int, size: int = WINDOW_BYTES) -> Incremental[bool]:
        """Move to the comma with this number, from 1, or to the closing bracket.

        Returns False if it reaches `stop` first. `comma` may be ALL, or UNCOUNTED, which is
        faster. `size` is a guess at the distance.
        """
        is_near = False
        while self.at < stop:
            size = min(size, stop - self.at)
            if size <= _WALKED_BYTES:
                if self._walk(self.at + size, comma):
                    return True
                is_near, size = False, 4 * _WALKED_BYTES
                continue
            if not self._skip(self.at + size, comma):
                is_near = True
            yield 8 + size // SCANNED_PER_STEP
            size = (size + 1) // 2 if is_near else min(2 * size, WINDOW_BYTES)
        return False

    def _skip(self, stop: int, comma: int) -> bool:
        """Move to `stop` and return True, unless the wanted position may be before it."""
        window = _without_escapes(self._text[self.at : stop])
        pieces = _pieces(window, _BUT_COMMAS if comma else _BUT_BRACKETS, self._is_in_string)
        marks = b"".join(pieces[::2])
        for _ in range(DEPTH_MAX + 1):
            length = len(marks)
            marks = _INNERMOST.sub(b"", marks) if comma else marks.replace(b"[]", b"")
            if len(marks) == length:
                break
        else:
            return False
        closed, commas = marks.count(b"]"), self.commas
        if comma and closed == self.depth:
            commas += len(marks[marks.rfind(b"]") + 1 :].partition(b"[")[0])
        if closed > self.depth or 0 < comma <= commas:
            return False
        self.at = stop + 1 if window.endswith(b"\\") else stop
        self.depth += marks.count(b"[") - closed
        self.commas = commas
        self._is_in_string = len(pieces) % 2 == 0
        return True

    def _walk(self, stop: int, comma: int) -> bool:
        text, at = self._text, self.at
        while at < stop:
            code = text[at]
            if code == QUOTE:
                self._is_in_string = not self._is_in_string
            elif code == BACKSLASH:
                at += 1
            elif self._is_in_string:
                pass
            elif code | 0x20 == OPEN_OBJECT:  # or an array
                self.depth += 1
            elif code | 0x20 == CLOSE_OBJECT:
                if not self.depth:
                    break
                self.depth -= 1
            elif code == COMMA and comma and not self.depth:
                if self.commas + 1 == comma:
                    break
                self.commas += 1
            at += 1
        self.at = at
        return at < stop
