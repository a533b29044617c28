"""Whether two replies to one command say the same.

Byte for byte but for: the order of what Redis does not order, and which of it comes first where
not all is returned at once; the digits of doubles, of which Redis 7.0 writes more than 7.2; and the
time that passes between both servers' replies about deadlines.
"""

import contextlib
from collections.abc import Sequence

from tests.differential.stream_times import steady
from tests.differential.trees import Tree, parse

UNORDERED = frozenset((
    b"HGETALL", b"HKEYS", b"HRANDFIELD", b"HSCAN", b"HVALS", b"KEYS", b"SCAN", b"SDIFF", b"SINTER",
    b"SMEMBERS", b"SPOP", b"SRANDMEMBER", b"SSCAN", b"SUNION", b"ZSCAN",
))  # fmt: skip
IN_PAGES = frozenset((b"HSCAN", b"SCAN", b"SSCAN", b"ZSCAN"))
OF_STREAMS = frozenset((b"XINFO", b"XPENDING", b"XREADGROUP"))
SECONDS_LATE = 20
OF_TIME = {
    b"TTL": SECONDS_LATE, b"EXPIRETIME": SECONDS_LATE,
    b"PTTL": 1000 * SECONDS_LATE, b"PEXPIRETIME": 1000 * SECONDS_LATE,
}  # fmt: skip
"""By how much replies about deadlines may differ."""


def are_alike(command: Sequence[bytes], ours: bytes, theirs: bytes) -> bool:
    """Tell whether the reply of our server is that of Redis."""
    return ours == theirs or _are_alike(command, parse(ours), parse(theirs))


def are_alike_together(commands: Sequence[Sequence[bytes]], ours: bytes, theirs: bytes) -> bool:
    """Tell whether the reply to an EXEC of these commands is that of Redis."""
    if ours == theirs:
        return True
    (sign, items), (other_sign, others) = parse(ours), parse(theirs)
    return (
        sign == other_sign == b"*"
        and items is not None
        and others is not None
        and len(items) == len(others) == len(commands)
        and all(map(_are_alike, commands, items, others))
    )


def _are_alike(command: Sequence[bytes], *trees: Tree) -> bool:
    if trees[0] == trees[1]:
        return True
    name = command[0].upper()
    if name == b"EVAL" and len(command) > 3 and command[3] in OF_STREAMS:
        name = command[3]  # a script that executes its arguments
    if name in OF_TIME and trees[0][0] == trees[1][0] == b":":
        times = int(trees[0][1]), int(trees[1][1])
        return min(times) >= 0 and abs(times[0] - times[1]) <= OF_TIME[name]
    if name in IN_PAGES and all(map(_is_page, trees)) and not all(map(_is_last_page, trees)):
        return True
    if name in UNORDERED:
        trees = _sorted(trees[0]), _sorted(trees[1])
    if name in OF_STREAMS:
        trees = steady(trees[0], name), steady(trees[1], name)
    return _is_like(*trees)


def _is_page(tree: Tree) -> bool:
    sign, items = tree
    return sign == b"*" and type(items) is list and len(items) == 2


def _is_last_page(page: Tree) -> bool:
    (cursor, _) = page[1]
    return bool(cursor == (b"$", b"0"))


def _sorted(tree: Tree) -> Tree:
    sign, items = tree
    if type(items) is not list:
        return tree
    items = [*map(_sorted, items)]
    if sign == b"%":
        return sign, sorted(zip(items[::2], items[1::2], strict=True), key=repr)
    return sign, sorted(items, key=repr)


def _is_like(ours: Tree, theirs: Tree) -> bool:
    if type(ours) is not tuple or type(theirs) is not tuple or len(ours) != len(theirs):
        return bool(ours == theirs)
    if type(ours[1]) is list and type(theirs[1]) is list:
        return (
            ours[0] == theirs[0]
            and len(ours[1]) == len(theirs[1])
            and all(map(_is_like, ours[1], theirs[1]))
        )
    if ours == theirs:
        return True
    with contextlib.suppress(ValueError, TypeError):
        return bool(ours[0] == theirs[0] and b"%.17g" % float(ours[1]) == theirs[1])
    return False
