r"""Glob patterns of KEYS and SCAN MATCH, exactly as Redis matches them (util.c, stringmatchlen).

`*` any bytes, `?` one byte, `[abc]` `[^abc]` `[a-z]` one byte of a set, `\x` that
byte itself. Redis's corner cases are kept: an unclosed set ends with the pattern, the borders of
a range are signed and may stand in either order, an empty set matches nothing.

A pattern is compiled once per command, unless it is short and was used lately. Short keys are
matched by backtracking to the last `*`, long ones by searching for each run of tokens between two
stars in turn. Either way the time is bounded by the length of the pattern times that of the key.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import lru_cache
from typing import Final, TypeAlias

from rafter_core.slices import STEPS_PER_SLICE, Incremental, finish

Matcher: TypeAlias = Callable[[bytes], bool]

# A token is a table with a 1 for each byte that it matches. A set would take up to 8 KiB.
_STAR: Final = b""
_ANY: Final = b"\1" * 256
_LITERALS: Final = tuple(bytes(byte) + b"\1" + bytes(255 - byte) for byte in range(256))
_LITERAL_BYTES: Final = {token: byte for byte, token in enumerate(_LITERALS)}
_NEGATED: Final = bytes.maketrans(b"\0\1", b"\1\0")
_IS_LITERAL: Final = 0
_IS_SET: Final = 1
_IS_STAR: Final = 2

_COMPARISONS_PER_STEP: Final = 256
_BACKTRACKED_MAX: Final = 16_384
"""The comparisons that backtracking may need at worst. It usually needs far fewer."""
_BYTES_PER_SLICE: Final = 1024
_CACHED_BYTES_MAX: Final = 64


def compile_pattern(pattern: bytes) -> Matcher:
    """Return the function that returns whether a whole key matches `pattern`. Never fails."""
    if pattern == b"*":
        return lambda _: True
    return finish(parse_pattern(pattern)).matches


def literal_prefix(pattern: bytes) -> bytes:
    """Return the part of a pattern before its first special character."""
    return re.split(rb"[*?[\\]", pattern, maxsplit=1)[0]


def parse_pattern(pattern: bytes) -> Incremental[Pattern]:
    """Compile a pattern incrementally."""
    if len(pattern) <= _CACHED_BYTES_MAX:
        return _short_pattern(pattern)
    return (yield from _parse(pattern))


@lru_cache(maxsize=64)
def _short_pattern(pattern: bytes) -> Pattern:
    return finish(_parse(pattern))


def _parse(pattern: bytes) -> Incremental[Pattern]:
    """Make one token per byte of the key, and one per run of stars."""
    tokens: list[bytes] = []
    kinds, text = bytearray(), bytearray()
    sets: dict[bytes, bytes] = {}
    at = yielded = 0
    while at < len(pattern):
        if at - yielded > _BYTES_PER_SLICE:
            yielded = at
            yield STEPS_PER_SLICE
        byte = pattern[at]
        at += 1
        if byte == ord("*"):
            if tokens and not tokens[-1]:
                continue
            token = _STAR
        elif byte == ord("?"):
            token = _ANY
        elif byte == ord("["):
            token, at = yield from _parse_set(pattern, at)
            token = sets.setdefault(token, token)
        elif byte == ord("\\") and at < len(pattern):
            token = _LITERALS[pattern[at]]
            at += 1
        else:
            token = _LITERALS[byte]
        tokens.append(token)
        kinds.append(_IS_LITERAL if token in _LITERAL_BYTES else _IS_SET if token else _IS_STAR)
        text.append(_LITERAL_BYTES.get(token, 0))
    return Pattern(tokens, bytes(kinds), bytes(text), pattern == b"*")


class Pattern:
    """A compiled pattern. `kinds` and `text` have a byte per token: its kind, and its literal."""

    __slots__ = ("_kinds", "_prefix", "_suffix", "_text", "_tokens", "_whole")

    def __init__(self, tokens: list[bytes], kinds: bytes, text: bytes, matches_all: bool) -> None:
        self._tokens = tokens
        self._kinds = kinds
        self._text = text
        rest = kinds.lstrip(bytes([_IS_LITERAL]))
        self._whole = None if rest else text
        star = len(kinds) - len(rest)
        has_one_star = rest.rstrip(bytes([_IS_LITERAL])) == bytes([_IS_STAR])
        # The literals before and after the only special token, if that is a star.
        self._prefix = text[:star] if has_one_star and (matches_all or len(kinds) > 1) else None
        self._suffix = b"" if self._prefix is None else text[star + 1 :]

    def matches(self, key: bytes) -> bool:
        """Return whether a whole key matches, however long that takes."""
        prefix, suffix = self._prefix, self._suffix
        if prefix is not None:
            is_long_enough = len(key) >= len(prefix) + len(suffix)
            return is_long_enough and key.endswith(suffix) and key.startswith(prefix)
        if self._whole is not None:
            return key == self._whole
        if len(key) * len(self._tokens) <= _BACKTRACKED_MAX:
            return _backtrack(self._tokens, key)
        return finish(self._search(key))

    def covered(self, prefixes: list[bytes]) -> Incremental[list[bytes]]:
        """Return the prefixes that match whatever follows them."""
        is_open = bool(self._kinds) and self._kinds[-1] == _IS_STAR
        return self.select(prefixes if is_open else [])

    def select(self, keys: list[bytes]) -> Incremental[list[bytes]]:
        """Return the keys that match, incrementally whatever their number and length."""
        if self._prefix == b"" and not self._suffix:
            return keys
        found: list[bytes] = []
        is_literal, steps = self._prefix is not None or self._whole is not None, 0
        for key in keys:
            comparisons = len(self._tokens) * (1 if is_literal else len(key))
            if is_literal or comparisons <= _BACKTRACKED_MAX:
                is_match = self.matches(key)
                steps += 1 + comparisons // _COMPARISONS_PER_STEP
            else:
                is_match = yield from self._search(key)
                steps += 1
            if is_match:
                found.append(key)
            if steps >= STEPS_PER_SLICE:
                yield steps
                steps = 0
        yield steps
        return found

    def _search(self, key: bytes) -> Incremental[bool]:
        """Match a key that is not empty: each run keeps the first position where it fits."""
        count, star = len(self._tokens), self._kinds.find(_IS_STAR)
        yield 1 + (count + len(key)) // _COMPARISONS_PER_STEP
        if star < 0:
            return count == len(key) and (yield from self._fits(0, count, key, 0))
        if not (yield from self._fits(0, star, key, 0)):
            return False
        position = star
        while True:
            first, star = star + 1, self._kinds.find(_IS_STAR, star + 1)
            if star < 0:
                start = len(key) - (count - first)
                return start >= position and (yield from self._fits(first, count, key, start))
            if self._kinds.find(_IS_SET, first, star) < 0:
                start = key.find(self._text[first:star], position)
            else:
                start = yield from self._find(first, star, key, position)
            if start < 0:
                return False
            position = start + star - first
            yield 1

    def _fits(self, first: int, end: int, key: bytes, start: int) -> Incremental[bool]:
        """Return whether the tokens from `first` to before `end` match at `start`."""
        if start + end - first > len(key):
            return False
        for at in range(first, end):
            if not self._tokens[at][key[start + at - first]]:
                return False
            if not (at + 1) % _BYTES_PER_SLICE:
                yield STEPS_PER_SLICE
        return True

    def _find(self, first: int, end: int, key: bytes, start: int) -> Incremental[int]:
        """Return where from `start` on the tokens from `first` to before `end` match, or -1."""
        # Shift-and: bit i of `state` is set if the first i + 1 tokens match up to this position.
        masks: dict[int, int] = {}
        state, length = 0, end - first
        per_slice = 1 + _BYTES_PER_SLICE // (1 + length // _BYTES_PER_SLICE)
        for position in range(start, len(key)):
            byte = key[position]
            if byte not in masks:
                mask = yield from self._mask(first, end, byte)
                masks[byte] = mask
            state = ((state << 1) | 1) & masks[byte]
            if state.bit_length() == length:
                return position + 1 - length
            if not (position + 1) % per_slice:
                yield STEPS_PER_SLICE
        return -1

    def _mask(self, first: int, end: int, byte: int) -> Incremental[int]:
        """Return a number with bit i set if token `first` + i matches a byte."""
        mask = 0
        for begin in range(first, end, _BYTES_PER_SLICE):
            run = self._tokens[begin : min(begin + _BYTES_PER_SLICE, end)]
            digits = bytes([ord("0") + token[byte] for token in reversed(run)])
            mask |= int(digits, 2) << (begin - first)
            yield 1 + len(run) * STEPS_PER_SLICE // _BYTES_PER_SLICE
        return mask


def _backtrack(tokens: list[bytes], key: bytes) -> bool:
    """Match by the last star: each earlier one keeps the first position that worked."""
    at, position, star, retry = 0, 0, -1, 0
    while position < len(key):
        if at < len(tokens) and tokens[at] is _STAR:
            if at == len(tokens) - 1:
                return True
            star, retry = at, position
            at += 1
        elif at < len(tokens) and tokens[at][key[position]]:
            at += 1
            position += 1
        elif star >= 0:
            retry += 1
            at, position = star + 1, retry
        else:
            return False
    # Redis never enters its loop for an empty key, so there a star does not match nothing.
    while key and at < len(tokens) and tokens[at] is _STAR:
        at += 1
    return at == len(tokens)


def _parse_set(pattern: bytes, at: int) -> Incremental[tuple[bytes, int]]:
    """Parse a character class after its `[`; return its members and the next position."""
    negated = pattern[at : at + 1] == b"^"
    if negated:
        at += 1
    members = bytearray(256)
    while at < len(pattern):
        byte = pattern[at]
        if byte == ord("\\") and at + 1 < len(pattern):
            members[pattern[at + 1]] = 1
            at += 2
        elif byte == ord("]"):
            at += 1
            break
        elif pattern[at + 1 : at + 2] == b"-" and at + 2 < len(pattern):
            first, last = sorted((_signed(byte), _signed(pattern[at + 2])))
            for value in range(first, last + 1):
                members[value & 0xFF] = 1
            at += 3
        else:
            members[byte] = 1
            at += 1
        yield 1
    return bytes(members.translate(_NEGATED) if negated else members), at


def _signed(byte: int) -> int:
    return byte - 256 if byte > 127 else byte
