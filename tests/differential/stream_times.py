"""Replies about streams without what depends on the clock, and without what 7.2 adds to 7.0."""

import time

from tests.differential.trees import Tree

_MINUTE_MS = 60_000
_SINCE_7_2 = (b"inactive", b"active-time")
_ELAPSED = (b"idle",)
_OWN = (b"radix-tree-nodes",)
"""What depends on how the entries are stored."""
_UNUSED = (
    {b"nacked-count": b"0"},
    {b"idmp-duration": b"100", b"idmp-maxsize": b"100", b"pids-tracked": b"0",
     b"iids-tracked": b"0", b"iids-added": b"0", b"iids-duplicates": b"0"},
)  # fmt: skip
"""The fields of Redis 8 that rafter has only if their feature is used."""


def steady(tree: Tree, name: bytes) -> Tree:
    """Return the reply to a command with minutes for times, and without the fields that 7.0 lacks.

    Both servers are asked within a minute.
    """
    tree = _steady(tree, time.time_ns() // 1_000_000)
    return _without_elapsed(tree) if name == b"XPENDING" else tree


def _steady(tree: Tree, now_ms: int) -> Tree:
    """Return a tree with minutes for times, and without the fields that 7.0 lacks."""
    sign, items = tree
    if type(items) is not list:
        if sign == b":" and len(items) > 12:
            return sign, (int(items) - now_ms + _MINUTE_MS // 2) // _MINUTE_MS
        return tree
    for fields in _UNUSED:
        run = [each for name, text in fields.items() for each in ((b"$", name), (b":", text))]
        if run[0] in items and items[(at := items.index(run[0])) : at + len(run)] == run:
            items = items[:at] + items[at + len(run) :]
    steady: list[Tree] = []
    is_left_out = False
    for at, item in enumerate(items):
        before = items[at - 1][1] if at else None
        if is_left_out or item[1] in _SINCE_7_2:
            is_left_out = not is_left_out
        elif before in _OWN:
            steady.append(None)
        elif before in _ELAPSED:
            steady.append(int(item[1]) // _MINUTE_MS)
        else:
            steady.append(_steady(item, now_ms))
    return sign, steady


def _without_elapsed(tree: Tree) -> Tree:
    """Count the minutes since a delivery, the third of the four fields of a pending entry."""
    sign, items = tree
    if type(items) is not list:
        return tree
    if [item[0] for item in items] == [b"$", b"$", b":", b":"]:
        return [*items[:2], int(items[2][1]) // _MINUTE_MS, items[3]]
    return sign, [_without_elapsed(item) for item in items]
