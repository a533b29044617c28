"""Refuses a JSON.SET with wildcards whose result cannot fit, without visiting each match.

It refuses only what would fail anyway. But it may choose among several errors, so from feature
level 6 on it is part of the state machine.
"""

import json
from typing import Any, Final

from rafter_kv.costs import Incremental
from rafter_kv.data.json.budget import MATCHES_MAX, check_matches
from rafter_kv.data.json.nodes import Node, length_of
from rafter_kv.data.json.parser import TOO_LARGE, canonical
from rafter_kv.data.json.path_syntax import Index, Name, Query, Selector
from rafter_kv.data.json.paths import Evaluation
from rafter_kv.data.json.scanning import DEPTH_MAX, UNCOUNTED, Cursor
from rafter_kv.results import CommandError

_WINDOW_BYTES: Final = 16 << 10
_DECODED_BYTES_MAX: Final = 256 << 10
_CHILD_BYTES: Final = 128
_BYTES_PER_STEP: Final = 16


def checking_size(old: bytes, query: Query, value: bytes, bytes_max: int) -> Incremental[None]:
    """Raise CommandError early, if the query has only single names, indexes and wildcards."""
    segments = query.segments
    if len(old) < _WINDOW_BYTES or any(s.is_deep or len(s.selectors) > 1 for s in segments):
        return
    selectors = [each.selectors[0] for each in segments]
    kinds = [type(each) for each in selectors]
    if {*kinds} - {Name, Index} != {Selector}:
        return
    at = kinds.index(Selector)
    for parent in (yield from Evaluation(old).matches(Query(segments[:at]))):
        if not parent.has_children:
            return
        room_bytes = max(bytes_max, len(old)) - len(old) + parent.size
        count = yield from length_of(parent)
        check_matches(count)
        most = parent.size // 2 if kinds.count(Selector) > 1 else count
        if most <= MATCHES_MAX and most * (len(value) + 1) <= room_bytes:
            return
        if rest := selectors[at + 1 :]:
            count = yield from _counting(parent, rest)
        if count:
            value = yield from canonical(value, bytes_max, DEPTH_MAX - len(segments))
            if count * (len(value) + 1) > room_bytes:
                raise CommandError(TOO_LARGE)


def _counting(parent: Node, selectors: list[Selector]) -> Incremental[int]:
    """Count the matches in all children, except in windows that end with a very long one."""
    source, at, count = parent.source, parent.begin + 1, 0
    form = b"{%b}" if parent.is_object else b"[%b]"
    while at < parent.end:
        cursor = Cursor(source, at)
        yield from cursor.seek(min(at + _WINDOW_BYTES, parent.end - 1), UNCOUNTED)
        yield from cursor.seek(parent.end, 1, _CHILD_BYTES)
        if cursor.at - at <= _DECODED_BYTES_MAX:
            values = _selected([_decoded(form % source[at : cursor.at])], Selector())
            for selector in selectors:
                values = values and _selected(values, selector)
            count += len(values)
            check_matches(count)
            yield 1 + (cursor.at - at) // _BYTES_PER_STEP
        at = cursor.at + 1
    return count


def _decoded(text: bytes) -> object:
    return json.loads(text.decode("latin-1"))  # a name in a path need not be UTF-8


def _selected(values: list[Any], selector: Selector) -> list[Any]:
    if isinstance(selector, Name):
        name = _decoded(selector.label[:-1])
        return [each[name] for each in values if isinstance(each, dict) and name in each]
    arrays = [each for each in values if isinstance(each, list)]
    if isinstance(selector, Index):
        return [each[selector.index] for each in arrays if -len(each) <= selector.index < len(each)]
    members = [child for each in values if isinstance(each, dict) for child in each.values()]
    return members + [child for each in arrays for child in each]
