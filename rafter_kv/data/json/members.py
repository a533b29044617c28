"""The members of an object by name, for objects of any size."""

from typing import Final

from rafter_core.slices import Incremental
from rafter_kv.data.json.nodes import Node, child_pages, page_cost

_BYTES_PER_TABLE: Final = 64 << 10


class Labels:
    """Maps labels to positions, in several dicts, so that no step resizes or frees a large one."""

    __slots__ = ("_count", "_tables")

    def __init__(self, text_bytes: int) -> None:
        """Prepare for the labels of a text of up to this length."""
        self._count = 1 + text_bytes // _BYTES_PER_TABLE
        self._tables: dict[int, dict[bytes, tuple[int, int]]] = {}

    def put(self, label: bytes, span: tuple[int, int]) -> bool:
        """Add or replace a label; return whether it is new."""
        table = self._tables.setdefault(hash(label) % self._count, {})
        count = len(table)
        table[label] = span
        return len(table) > count

    def take(self, label: bytes, parent: Node) -> Node | None:
        """Remove a label, and return that member of the object that was indexed."""
        table = self._tables.get(hash(label) % self._count)
        if table is None or label not in table:
            return None
        begin, end = table.pop(label)
        return Node(parent.source, begin - len(label), begin, end, parent.depth + 1)

    def freeing(self) -> Incremental[None]:
        """Remove all labels."""
        while self._tables:
            yield 1 + len(self._tables.popitem()[1]) // 4


def labels_of(parent: Node) -> Incremental[Labels]:
    """Index the members of an object. Of those with the same name, the last counts."""
    labels = Labels(parent.size)
    for page in child_pages(parent):
        for member in page:
            labels.put(member.label(), (member.begin, member.end))
        yield page_cost(page)
    return labels
