"""JSON Merge Patch (RFC 7396), without recursion."""

from collections.abc import Iterator
from typing import TypeAlias

from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.data.json.members import labels_of
from rafter_kv.data.json.nodes import NULL, Node, child_pages, page_cost, root_of
from rafter_kv.data.json.output import Output

_Step: TypeAlias = int | tuple[Node, Node]
"""A cost, or a target and a patch whose result comes next."""


def merge(target: Node, patch: Node, output: Output) -> Incremental[None]:
    """Write a value with a patch applied."""
    stack = [_merging(target, patch, output)]
    while stack:
        step = next(stack[-1], None)
        if step is None:
            stack.pop()
            yield STEPS_PER_SLICE // 8
        elif isinstance(step, int):
            yield step
        else:
            stack.append(_merging(step[0], step[1], output))


def _merging(target: Node, patch: Node, output: Output) -> Iterator[_Step]:
    if not patch.is_object:
        output.copy(patch.source, patch.begin, patch.end)
        return
    labels = yield from labels_of(patch)
    output.add(b"{")
    begin, nothing = output.size, root_of(b"{}")
    for parent in (target if target.is_object else nothing, patch):
        for page in child_pages(parent):
            for member in page:
                change = labels.take(member.label(), patch)
                if (parent is patch) if change is None else (change.kind == NULL):
                    continue  # merged already, or deleted
                if output.size > begin:
                    output.add(b",")
                if change is None:
                    output.copy(member.source, member.head, member.end)
                else:
                    output.copy(member.source, member.head, member.begin)
                    yield nothing if parent is patch else member, change
            yield page_cost(page)
    output.add(b"}")
