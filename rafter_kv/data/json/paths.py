"""Evaluates paths. Readers of documents need only `select`, `parse_path` and `nodes`.

Matches come in the order of RFC 9535; descendants follow their parent, in the order of the text.

A path such as `$..*..*..x` reaches a value many times. What a segment has found below a value is
then recalled, and charged the same steps. So results and errors are those of the plain walk, which
old log entries rely on, and a path beyond the budget fails after about one pass for each segment.
"""

from collections.abc import Iterable, Iterator
from typing import Final, TypeAlias

from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.data.json.budget import BYTES_PER_STEP, Budget, check_matches
from rafter_kv.data.json.equality import are_equal
from rafter_kv.data.json.nodes import (
    Node,
    child_pages,
    content_of,
    element_of,
    length_of,
    member_of,
    page_cost,
    root_of,
)
from rafter_kv.data.json.path_syntax import (
    Comparison,
    Condition,
    Exists,
    Filter,
    Index,
    Junction,
    Name,
    Not,
    Path,
    Query,
    Segment,
    Selector,
    Slice,
)
from rafter_kv.data.json.regex_search import Search
from rafter_kv.data.json.regex_syntax import compile_regex

_STEP_COST: Final = 2
_SEARCHES_MAX: Final = 8
_KEPT_MAX: Final = 1 << 19
"""The nodes, and also the walks, that one evaluation keeps for another visit."""
_COPIED_PER_NODE: Final = 16
"""So many references to nodes take the time and the memory of one node."""

_Walk: TypeAlias = tuple[list[Node], int, int, int]
"""A list, where in it the matches of a segment from one value begin and end, and their steps."""


def select(path: Path, text: bytes) -> Incremental[list[Node]]:
    """Return the matches in a canonical text. Raises CommandError past the limits of `budget`."""
    return Evaluation(root_of(text)).matches(path.query)


class Evaluation:
    """Evaluates queries on one document, within one budget.

    With `narrows`, that is narrowed at the first segment with `may_repeat`.
    """

    __slots__ = (
        "_absolute", "_cost", "_keeps_pages", "_kept_nodes", "_kept_walks", "_narrows", "_pages",
        "_root", "_searches", "_unrepeatable", "_walks", "budget",
    )  # fmt: skip

    def __init__(self, root: Node, narrows: bool = False) -> None:
        self._root = root
        self._cost = 0
        """The work since the last yield. Yielding takes longer than one step of a path."""
        self._narrows = narrows
        self._absolute: dict[Query, list[Node]] = {}
        self._searches: dict[bytes, Search] = {}
        self._keeps_pages = False
        self._kept_nodes = self._kept_walks = 0
        # Both by the position of a value.
        self._walks: dict[Segment, dict[int, _Walk]] = {}
        self._pages: dict[int, list[list[Node]]] = {}
        self._unrepeatable = 0
        """Counts the work that takes other steps a second time."""
        self.budget = Budget(root.size)

    def matches(self, query: Query) -> Incremental[list[Node]]:
        """Return what a query selects."""
        nodes = yield from self._matches(query, None)
        yield self._take_cost()
        return nodes

    def _matches(self, query: Query, current: Node | None) -> Incremental[list[Node]]:
        nodes = [current if current is not None and query.is_relative else self._root]
        may_repeat = False
        for segment in query.segments:
            if self._narrows and segment.may_repeat:
                self.budget.narrow()
            found: list[Node] = []
            is_repeated = may_repeat or (segment.is_deep and current is not None)
            is_kept = is_repeated and nodes[0].source is self._root.source
            walks = self._walks.setdefault(segment, {}) if is_kept else None
            if segment.is_deep and not self._keeps_pages:
                self._keeps_pages = is_repeated or sum([s.is_deep for s in query.segments]) > 1
            # For each unfinished walk: the nodes that wait below it, its value, and three counts.
            begun: list[tuple[int, int, int, int, int]] = []
            nodes.reverse()
            while nodes:
                if walks is not None:
                    self._end_walks(begun, len(nodes), found, walks)
                node = nodes.pop()
                if walks is not None and node.has_children:
                    if cost := self._recall(walks.get(node.begin), len(nodes), found):
                        yield cost
                        continue
                    spent = self.budget.spent
                    begun.append((len(nodes), node.begin, len(found), spent, self._unrepeatable))
                for selector in segment.selectors:
                    self.budget.spend(1)
                    if node.has_children:
                        yield from self._select(selector, node, found)
                        check_matches(len(found))
                if segment.is_deep:
                    yield from self._descend(node, nodes)
                self._cost += _STEP_COST * len(segment.selectors)
                if self._cost >= STEPS_PER_SLICE:
                    yield self._take_cost()
            if walks is not None:
                self._end_walks(begun, 0, found, walks)
                self._kept_walks += len(found) // _COPIED_PER_NODE
                found = found.copy()  # the walks refer to it
            nodes = found
            if not found:
                break
            may_repeat = may_repeat or segment.may_repeat
        return nodes

    def _take_cost(self) -> int:
        cost, self._cost = self._cost, 0
        return cost

    def _end_walks(
        self,
        begun: list[tuple[int, int, int, int, int]],
        waiting: int,
        found: list[Node],
        walks: dict[int, _Walk],
    ) -> None:
        """Keep the walks that are complete now that only so many nodes are `waiting`."""
        while begun and begun[-1][0] >= waiting:
            _, position, first, spent, unrepeatable = begun.pop()
            if unrepeatable == self._unrepeatable and self._kept_walks < _KEPT_MAX:
                self._kept_walks += 1
                walks[position] = found, first, len(found), self.budget.spent - spent

    def _recall(self, walk: _Walk | None, waiting: int, found: list[Node]) -> int:
        """Repeat a walk at once and return the cost, or 0 if it might reach one of the limits."""
        if walk is None:
            return 0
        earlier, first, end, steps = walk
        if not self.budget.allows(steps, max(len(found) + end - first, waiting + steps)):
            return 0
        self.budget.spend(steps)
        found += earlier[first:end]
        return _STEP_COST + (end - first) // _COPIED_PER_NODE

    def _children(self, node: Node) -> Iterable[list[Node]]:
        """Do as `child_pages`. With several descents, a value is parsed only once."""
        if not self._keeps_pages or node.source is not self._root.source or not node.has_children:
            return child_pages(node)
        return self._pages.get(node.begin) or self._keeping_children(node)

    def _keeping_children(self, node: Node) -> Iterator[list[Node]]:
        pages: list[list[Node]] = []
        for page in child_pages(node):
            self._kept_nodes += len(page)
            if page and self._kept_nodes < _KEPT_MAX:
                pages.append(page)
            yield page
        if self._kept_nodes < _KEPT_MAX:
            self._pages[node.begin] = pages

    def _descend(self, node: Node, stack: list[Node]) -> Incremental[None]:
        """Push the children that have children, the first on top."""
        self.budget.spend(node.size // BYTES_PER_STEP)
        containers: list[Node] = []
        for page in self._children(node):
            self.budget.spend(len(page))
            containers += [child for child in page if child.has_children]
            check_matches(len(stack) + len(containers))
            yield page_cost(page)
        stack += containers[::-1]

    def _select(self, selector: Selector, node: Node, found: list[Node]) -> Incremental[None]:
        self.budget.spend(node.size // BYTES_PER_STEP)
        child: Node | None = None
        if isinstance(selector, Name):
            if node.is_object:
                child = yield from member_of(node, selector.label, self.budget)
        elif isinstance(selector, Index):
            if node.is_array:
                child = yield from element_of(node, selector.index)
        elif isinstance(selector, Slice):
            if node.is_array and selector.step:
                yield from self._slice(selector, node, found)
        else:
            for page in self._children(node):
                self.budget.spend(len(page))
                if isinstance(selector, Filter):
                    for each in page:
                        is_wanted = yield from self.holds(selector.condition, each)
                        if is_wanted:
                            found.append(each)
                else:
                    found += page
                check_matches(len(found))
                yield page_cost(page)
        if child is not None:
            found.append(child)

    def _slice(self, selector: Slice, array: Node, found: list[Node]) -> Incremental[None]:
        length = yield from length_of(array)
        wanted = selector.indexes(length)
        check_matches(len(found) + len(wanted))
        count = max(wanted[0], wanted[-1]) + 1 if wanted else 0
        self.budget.spend(count)
        elements: list[Node] = []
        index = 0
        for page in child_pages(array):
            if index >= count:
                break
            elements += [each for at, each in enumerate(page, index) if at in wanted]
            index += len(page)
            yield page_cost(page)
        found += elements if selector.step > 0 else elements[::-1]

    def holds(self, condition: Condition, node: Node) -> Incremental[bool]:
        """Return whether a value meets the condition of a filter."""
        self.budget.spend(1)
        self._cost += _STEP_COST
        if self._cost >= STEPS_PER_SLICE:
            yield self._take_cost()
        if isinstance(condition, Comparison):
            left = yield from self.operand(condition.left, node)
            other = condition.right
            right = other if isinstance(other, Node) else (yield from self.operand(other, node))
            if left is None or right is None:
                return condition.operator == b"!="
            return (yield from self._compare(left, condition.operator, right))
        if isinstance(condition, Exists):
            found = yield from self._first_two(condition.query, node)
            return len(found) > 0
        if isinstance(condition, Not):
            return not (yield from self.holds(condition.condition, node))
        assert isinstance(condition, Junction), "there are no other conditions"
        for each in condition.conditions:
            if (yield from self.holds(each, node)) == condition.is_any:
                return condition.is_any
        return not condition.is_any

    def operand(self, operand: Query | Node, node: Node) -> Incremental[Node | None]:
        """Return one side of a comparison; None unless a query has exactly one match."""
        if isinstance(operand, Node):
            return operand
        found = yield from self._first_two(operand, node)
        return found[0] if len(found) == 1 else None

    def _first_two(self, query: Query, node: Node) -> Incremental[list[Node]]:
        """Return the first matches of a query in a filter. One from the root is evaluated once."""
        found = self._absolute.get(query)
        if found is None:
            found = yield from self._matches(query, node)
            del found[2:]
            if not query.is_relative:
                self._absolute[query] = found
                self._unrepeatable += 1
        return found

    def _compare(self, left: Node, operator: bytes, right: Node) -> Incremental[bool]:
        are_strings = left.is_string and right.is_string
        if operator == b"=~":
            return are_strings and (yield from self._search(left, right))
        if operator in (b"==", b"!="):
            is_equal = yield from are_equal(left, right, self.budget, False)
            return is_equal == (operator == b"==")
        if operator.startswith(b">"):
            left, right = right, left
        allows_equal = operator.endswith(b"=")
        if left.is_number and right.is_number:
            low, high = left.number(), right.number()
            return low <= high if allows_equal else low < high
        if are_strings:
            self.budget.spend((left.size + right.size) // BYTES_PER_STEP)
            first = yield from content_of(left)
            second = yield from content_of(right)
            return first <= second if allows_equal else first < second
        return allows_equal and (yield from are_equal(left, right, self.budget, False))

    def _search(self, string: Node, pattern: Node) -> Incremental[bool]:
        self.budget.spend(pattern.size // BYTES_PER_STEP)
        self._unrepeatable += 1  # a search keeps its program and its states
        text = yield from content_of(pattern)
        search = self._searches.get(text)
        if search is None:
            program = compile_regex(text)
            steps = len(text) + len(program.instructions)
            self.budget.spend(steps)
            yield 8 * steps
            if len(self._searches) == _SEARCHES_MAX:
                self._searches.clear()
            search = self._searches[text] = Search(program, self.budget)
        return (yield from search.is_in(string))
