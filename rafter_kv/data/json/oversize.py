"""Refuses a write that multiplies a value beyond the limits, before its path is evaluated.

One pass over the document adds up the growth in `bulk`, and ends as soon as it is too much. Each
value has *states*: bit N is set if the first N segments of the path lead to it. So a value counts
once, however many selectors reach it.

It refuses only what would fail anyway. But it may choose among several errors, so from feature
level 6 on it is part of the state machine.
"""

from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from msgspec import DecodeError, Raw

from rafter_core.slices import Incremental
from rafter_kv.costs import BYTES_PER_STEP, COPIED_PER_STEP
from rafter_kv.data.json import budget
from rafter_kv.data.json.bulk import Bulk, Children, name_of, selected_by
from rafter_kv.data.json.merging import merge
from rafter_kv.data.json.nodes import ARRAY, OBJECT, STRING, Node, length_of, long_child, root_of
from rafter_kv.data.json.output import Output
from rafter_kv.data.json.parser import TOO_LARGE, canonical
from rafter_kv.data.json.path_syntax import Filter, Query, Segment, Selector, Slice
from rafter_kv.data.json.paths import Evaluation
from rafter_kv.data.json.scanning import ALL, OPEN_ARRAY, QUOTE, UNCOUNTED, Cursor
from rafter_kv.results import CommandError

_WINDOW_BYTES: Final = 16 << 10
_LABEL_BYTES_MAX: Final = 64 << 10
"""No path can spell a longer one."""
_OPENERS: Final = {ARRAY: OPEN_ARRAY, STRING: QUOTE}
_BUT_SEPARATORS: Final = bytes([code for code in range(256) if code not in b",[{"])


def checking_size(
    old: Node, query: Query, values: Sequence[bytes], kind: str, bytes_max: int
) -> Incremental[None]:
    """Raise CommandError if a write has too many matches, or its result is too large.

    It adds `values` to each match that is of the `kind` ARRAY or STRING. With OBJECT it merges a
    patch into each match, and with "" it replaces each.
    """
    if old.size < _WINDOW_BYTES:
        return
    tally = _Tally(old, query, kind, max(bytes_max - old.size, 0))
    with suppress(CommandError, DecodeError, RecursionError):  # then the write itself decides
        yield from tally.counting((yield from _written_bytes(values, kind, bytes_max)))
    budget.check_matches(tally.matches)
    if tally.is_over:
        raise CommandError(TOO_LARGE)


def _written_bytes(values: Sequence[bytes], kind: str, bytes_max: int) -> Incremental[int]:
    """Return the least that is written for a match. An element includes its comma."""
    total = 0
    for value in values:
        node = root_of((yield from canonical(value, bytes_max)))
        if kind == OBJECT:
            output = Output(ALL, TOO_LARGE)
            yield from merge(root_of(b"{}"), node, output)
            total += output.size
        elif kind == STRING:
            total += node.size - 2 if node.kind == STRING else 0
        else:
            total += node.size + (kind == ARRAY)
        yield 8
    return total


def _descendants_max(parent: Node) -> Incremental[int]:
    count = 0
    for at in range(parent.begin, parent.end, _WINDOW_BYTES):
        window = parent.source[at : min(at + _WINDOW_BYTES, parent.end)]
        count += len(window.translate(None, _BUT_SEPARATORS))
        yield _WINDOW_BYTES // BYTES_PER_STEP
    return count


def _run_end(parent: Node, at: int) -> Incremental[int]:
    """Return the end of about a window of children from `at` on; `at` if the first is too long."""
    cursor, stop = Cursor(parent.source, at), min(at + _WINDOW_BYTES, parent.end - 1)
    yield from cursor.seek(stop, UNCOUNTED)
    if (yield from cursor.seek(min(stop + _WINDOW_BYTES, parent.end), 1)):
        return cursor.at
    counter, cursor = Cursor(parent.source, at), Cursor(parent.source, at)
    yield from counter.seek(stop, ALL)
    if counter.commas:
        yield from cursor.seek(stop, counter.commas)
    return cursor.at


class _Tally:
    """Lower bounds of the matches and of the growth of one write, which hold at any time."""

    def __init__(self, old: Node, query: Query, kind: str, room_bytes: int) -> None:
        self.matches = 0
        self._evaluation = Evaluation(old)
        self._bulk = Bulk(self._evaluation)
        self._segments = query.segments
        self._matched = 1 << len(query.segments)
        self._opener = _OPENERS.get(kind)
        """The first byte of the matches that are extended; None if all are replaced."""
        self._room_bytes = room_bytes
        self._unseen_bytes = old.size
        """Replacing what is not counted yet can free at most this."""
        self._written_bytes = 0

    @property
    def _spare_bytes(self) -> int:
        return self._room_bytes + (0 if self._opener else self._unseen_bytes)

    @property
    def is_over(self) -> bool:
        """Whether the write is certain to fail."""
        return self._spare_bytes < 0 or self.matches > budget.MATCHES_MAX

    def counting(self, written_bytes: int) -> Incremental[None]:
        """Count until the outcome is certain. The query must not be singular."""
        self._written_bytes = written_bytes
        if self._fits(self._unseen_bytes // 2):
            return
        first = [Query([each]).is_singular for each in self._segments].index(False)
        found = yield from self._evaluation.matches(Query(self._segments[:first]))
        if not found or self._fits((yield from _descendants_max(found[0]))):
            return
        self._unseen_bytes = found[0].size
        stack = [(found[0], 1 << first)]
        while stack and not self.is_over:
            node, states = stack.pop()
            if states & self._matched:
                states = self._add([memoryview(node.source)[node.begin : node.end]], states)
            if states and node.has_children:
                yield from self._in_long(node, states, stack)
            else:
                self._unseen_bytes -= node.size

    def _fits(self, count: int) -> bool:
        return count <= budget.MATCHES_MAX and count * self._written_bytes <= self._room_bytes

    def _add(self, matches: Sequence[Raw | memoryview], states: int) -> int:
        """Count matches, and return the states with which to look into them."""
        self.matches += len(matches)
        if self._opener is None:
            self._room_bytes -= len(matches) * self._written_bytes - sum(map(len, matches))
            return 0
        sizes = [len(each) for each in matches if memoryview(each)[0] == self._opener]
        saved_commas = sizes.count(2) if self._opener == OPEN_ARRAY else 0
        self._room_bytes -= len(sizes) * self._written_bytes - saved_commas
        return states ^ self._matched

    def _next_segments(self, states: int) -> list[tuple[int, Segment]]:
        bits = [at for at in range(states.bit_length()) if (states >> at) & 1]
        return [(1 << at, self._segments[at]) for at in bits]

    def _in_long(
        self, parent: Node, states: int, stack: list[tuple[Node, int]]
    ) -> Incremental[None]:
        """Count within the short children of a container, and push the long ones."""
        self._evaluation.budget.spend(parent.size // budget.BYTES_PER_STEP)
        length = yield from length_of(parent)
        self._judge_length(parent, length, states)
        at, index = parent.begin + 1, 0
        self._unseen_bytes -= 1
        while at < parent.end and not self.is_over:
            end = yield from _run_end(parent, at)
            long: list[Node] = []
            if end > at:
                form = b"[%b]" if parent.is_array else b"{%b}"
                children = yield from self._bulk.children_of([form % parent.source[at:end]])
            else:
                yield from long_child(parent, at, long)
                end = long[0].end
                is_named = 0 < long[0].begin - at <= _LABEL_BYTES_MAX
                children = Children([], [name_of(long[0].label()) if is_named else None], [0])
            count = len(children.keys)
            if parent.is_array:
                children = Children(children.values, range(index, index + count), [length] * count)
            if long:
                stack.append((long[0], (yield from self._states_of(children, states, long[0]))[0]))
                self._unseen_bytes += long[0].size
            else:
                yield from self._in_short(children, states)
            self._unseen_bytes -= end + 1 - at
            at, index = end + 1, index + count

    def _judge_length(self, parent: Node, length: int, states: int) -> None:
        """End the count if the number of children that a wildcard or a slice selects suffices."""
        for bit, segment in self._next_segments(states):
            selector = segment.selectors[0]
            count = length if type(selector) is Selector else 0
            if isinstance(selector, Slice) and parent.is_array:
                count = len(selector.indexes(length))
            are_replaced = bit << 1 == self._matched and self._opener is None
            if count > budget.MATCHES_MAX:
                self.matches = count
            elif are_replaced and count * self._written_bytes > self._spare_bytes:
                self._room_bytes -= count * self._written_bytes

    def _in_short(self, children: Children, states: int) -> Incremental[None]:
        """Count among children and their descendants, given the states of their parents."""
        stack = [(children, states)]
        while stack:
            children, states = stack.pop()
            groups: dict[int, list[Raw]] = defaultdict(list)
            reached = yield from self._states_of(children, states)
            for value, each in zip(children.values, reached, strict=True):
                if each:
                    groups[each].append(value)
            for each, values in groups.items():
                states = self._add(values, each) if each & self._matched else each
                if states:
                    stack.append(((yield from self._bulk.children_of(values)), states))

    def _states_of(
        self, children: Children, states: int, long: Node | None = None
    ) -> Incremental[list[int]]:
        """Return the states of each child. A `long` one is the only child, and has no `values`."""
        segments = self._next_segments(states) if children.keys else []
        reached = [sum([bit for bit, each in segments if each.is_deep])] * len(children.keys)
        for bit, segment in segments:
            for selector in segment.selectors:
                if not isinstance(selector, Filter):
                    hits = selected_by(selector, children)
                elif long is None:
                    hits = yield from self._bulk.holds(selector.condition, children.values)
                else:
                    hits = [(yield from self._evaluation.holds(selector.condition, long))]
                pairs = zip(reached, hits, strict=True)
                reached = [each | (bit << 1) if hit else each for each, hit in pairs]
                self._evaluation.budget.spend(len(hits))
                yield 8 + len(hits) // COPIED_PER_STEP
        return reached
