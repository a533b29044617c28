"""Compares values. The order of members does not matter."""

from rafter_core.slices import Incremental
from rafter_kv.data.json.budget import BYTES_PER_STEP, Budget, check_matches
from rafter_kv.data.json.members import labels_of
from rafter_kv.data.json.nodes import Node, child_pages, length_of, page_cost
from rafter_kv.data.json.scanning import WINDOW_BYTES


def children_of(parent: Node, budget: Budget) -> Incremental[list[Node]]:
    """Return all children of a node."""
    children: list[Node] = []
    for page in child_pages(parent):
        children += page
        budget.spend(len(page))
        check_matches(len(children))
        yield page_cost(page)
    return children


def _have_same_text(one: Node, other: Node) -> Incremental[bool]:
    if one.size != other.size:
        return False
    for at in range(0, one.size, WINDOW_BYTES):
        piece = one.source[one.begin + at : min(one.begin + at + WINDOW_BYTES, one.end)]
        if not other.source.startswith(piece, other.begin + at):
            return False
        if at:
            yield 4
    return True


def are_equal(left: Node, right: Node, budget: Budget, is_strict: bool) -> Incremental[bool]:
    """Return whether two values are equal. With `is_strict`, no integer equals a double.

    The caller yields the cost of comparing two short values without children.
    """
    pairs = [(left, right)]
    while pairs:
        one, other = pairs.pop()
        if one.is_number and other.is_number:
            if one.number() != other.number() or (is_strict and one.kind != other.kind):
                return False
            continue
        budget.spend(min(one.size, other.size) // BYTES_PER_STEP)
        if (yield from _have_same_text(one, other)):
            continue
        if not (one.has_children and other.has_children and one.is_array == other.is_array):
            return False
        budget.spend(max(one.size, other.size) // BYTES_PER_STEP)
        children = yield from children_of(one, budget)
        length = yield from length_of(other)
        if len(children) != length:
            return False
        labels = (yield from labels_of(other)) if other.is_object else None
        partners = (yield from children_of(other, budget)) if labels is None else []
        while children:
            child = children.pop()
            partner = partners.pop() if labels is None else labels.take(child.label(), other)
            if partner is None:
                return False
            pairs.append((child, partner))
            yield 8
    return True
