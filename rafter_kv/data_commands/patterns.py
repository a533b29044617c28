r"""Glob patterns of KEYS and SCAN MATCH, exactly as Redis matches them (util.c, stringmatchlen).

`*` any bytes, `?` one byte, `[abc]` `[^abc]` `[a-z]` one byte of a set, `\x` that
byte itself. Redis's corner cases are kept: an unclosed set ends with the pattern, the borders of
a range are signed and may stand in either order, an empty set matches nothing.

A pattern is compiled once per command. Matching uses no recursion: on a mismatch only the last
`*` gives way, which is what Redis's `skipLongerMatches` achieves, so the time is bounded by
the length of the pattern times the length of the key.
"""

from collections.abc import Callable
from typing import Final, TypeAlias

Matcher: TypeAlias = Callable[[bytes], bool]

# A token is a table with a 1 for each byte that it matches. A set would take up to 8 KiB.
_STAR: Final = b""
_ANY: Final = b"\1" * 256
_LITERALS: Final = tuple(bytes(byte) + b"\1" + bytes(255 - byte) for byte in range(256))
_LITERAL_BYTES: Final = {token: byte for byte, token in enumerate(_LITERALS)}
_NEGATED: Final = bytes.maketrans(b"\0\1", b"\1\0")
_RETRIED_TOKENS_MAX: Final = 64
"""After a longer partial match, `_find` takes over from trying each position in turn."""
_RETRIED_BYTES_MAX: Final = 4096
"""It also does if more than this is left of the key."""


def compile_pattern(pattern: bytes) -> Matcher:
    """Return the function that tells whether a whole key matches `pattern`. Never fails."""
    tokens = _tokens(pattern)
    stars = tokens.count(_STAR)
    if pattern == b"*":
        return lambda _: True
    literal = _literal([token for token in tokens if token])
    if literal is not None:
        prefix = literal
        if not stars:
            return prefix.__eq__
        if stars == 1 and prefix and tokens[-1] is _STAR:
            return lambda key: key.startswith(prefix)
    return lambda key: _matches(tokens, key)


def _literal(tokens: list[bytes]) -> bytes | None:
    """Return the only string that the tokens match, if there is exactly one."""
    if all(token in _LITERAL_BYTES for token in tokens):
        return bytes([_LITERAL_BYTES[token] for token in tokens])
    return None


def _find(tokens: list[bytes], first: int, key: bytes, start: int) -> int:
    """Return where from `start` on the tokens from `first` up to the next star match, or -1."""
    end = first
    while end < len(tokens) and tokens[end] is not _STAR:
        end += 1
    run = tokens[first:end]
    if end == len(tokens):  # without a further star, they have to match the end of the key
        start = max(start, len(key) - len(run))
        tail = key[start:]
        fits = len(tail) == len(run) and all(run[at][byte] for at, byte in enumerate(tail))
        return start if fits else -1
    literal = _literal(run)
    if literal is not None:
        return key.find(literal, start)
    # Shift-and: bit i of `state` is set if the first i + 1 tokens match up to this position.
    masks: dict[int, int] = {}
    state = 0
    for position in range(start, len(key)):
        byte = key[position]
        if byte not in masks:
            masks[byte] = int(bytes([ord("0") + token[byte] for token in reversed(run)]), 2)
        state = (state << 1 | 1) & masks[byte]
        if state.bit_length() == len(run):
            return position + 1 - len(run)
    return -1


def _matches(tokens: list[bytes], key: bytes) -> bool:
    """Match by the last star: each earlier one keeps the first place that worked."""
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
            if at - star > _RETRIED_TOKENS_MAX or len(key) - retry > _RETRIED_BYTES_MAX:
                retry = _find(tokens, star + 1, key, retry)
                if retry < 0:
                    return False
            at, position = star + 1, retry
        else:
            return False
    # Redis never enters its loop for an empty key, so there a star does not match nothing.
    while key and at < len(tokens) and tokens[at] is _STAR:
        at += 1
    return at == len(tokens)


def _tokens(pattern: bytes) -> list[bytes]:
    """Split into one token per byte of the key, and one per run of stars."""
    tokens: list[bytes] = []
    at = 0
    while at < len(pattern):
        byte = pattern[at]
        if byte == ord("*"):
            if not tokens or tokens[-1] is not _STAR:
                tokens.append(_STAR)
        elif byte == ord("?"):
            tokens.append(_ANY)
        elif byte == ord("["):
            members, at = _class(pattern, at + 1)
            tokens.append(members)
            continue
        else:
            if byte == ord("\\") and at + 1 < len(pattern):
                at += 1
            tokens.append(_LITERALS[pattern[at]])
        at += 1
    return tokens


def _class(pattern: bytes, at: int) -> tuple[bytes, int]:
    """Read a set from behind its `[`; return its members and where the pattern goes on."""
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
    return bytes(members.translate(_NEGATED) if negated else members), at


def _signed(byte: int) -> int:
    return byte - 256 if byte > 127 else byte
