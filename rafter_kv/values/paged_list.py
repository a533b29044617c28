"""A list in pages that never change, so that a fork costs a pointer to each page.

To copy or free a plain list of the 10,000 chunks of a long stream fetches each chunk from memory,
which takes up to 4 ms.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator, Sized
from typing import Any, Final, Generic, TypeVar

PAGE_ITEMS_MAX: Final = 64

Item = TypeVar("Item")


class _Page:
    """Some items, never none."""

    __slots__ = ("items",)

    def __init__(self, items: list[Any]) -> None:
        self.items = items

    def __len__(self) -> int:
        return len(self.items)

    def pieces(self) -> list[Any]:
        """Return the items, so that they can be freed one by one."""
        return self.items


class PagedList(Generic[Item]):
    """Items by their index. A change copies a page, and counts the pages behind it anew."""

    __slots__ = ("_count", "_ends", "_pages")

    def __init__(self) -> None:
        self._pages: list[_Page] = []
        self._ends: list[int] = []  # for each page, the index behind its last item
        self._count = 0

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[Item]:
        for page in self._pages:
            yield from page.items

    def __getitem__(self, index: int) -> Item:
        """Return an item; a negative index counts from the end."""
        if index < 0:
            index += self._count
        number = self._page_of(index)
        item: Item = self._pages[number].items[index - self._ends[number]]
        return item

    def find(self, wanted: int, key: Callable[[Item], int]) -> int:
        """Return the index of the first item whose key is at least `wanted`, or the length.

        The items must be in the order of their keys.
        """
        pages = self._pages
        if not pages or key(pages[-1].items[-1]) < wanted:
            return self._count
        low, high = 0, len(pages) - 1
        while low < high:
            middle = (low + high) // 2
            if key(pages[middle].items[-1]) < wanted:
                low = middle + 1
            else:
                high = middle
        items = pages[low].items
        return self._ends[low] - len(items) + bisect_left(items, wanted, key=key)

    def append(self, item: Item) -> None:
        """Put an item behind all others."""
        if self._pages:
            self._replace_page(len(self._pages) - 1, [*self._pages[-1].items, item])
        else:
            self._pages, self._ends, self._count = [_Page([item])], [1], 1

    def replace(self, index: int, items: list[Item]) -> None:
        """Put up to two items, or none, in the place of the item at an index from 0 on."""
        number = self._page_of(index)
        old = self._pages[number].items
        at = index - self._ends[number] + len(old)
        self._replace_page(number, old[:at] + items + old[at + 1 :])

    def remove_first(self, count: int) -> list[Item]:
        """Remove so many items from the beginning, and return them. They must be there."""
        removed: list[Item] = []
        while len(removed) < count:
            items, missing = self._pages[0].items, count - len(removed)
            removed += items[:missing]
            self._replace_page(0, items[missing:])
        return removed

    def fork(self) -> PagedList[Item]:
        """Return a list with the same items. Either may be changed."""
        other: PagedList[Item] = PagedList()
        other._pages, other._ends, other._count = self._pages.copy(), self._ends.copy(), self._count
        return other

    def pieces(self) -> list[Sized]:
        """Return the pages, so that they can be freed one by one."""
        return [*self._pages]

    def _page_of(self, index: int) -> int:
        if not 0 <= index < self._count:
            raise IndexError(f"no item {index} among {self._count}")
        last = len(self._ends) - 1
        return last if not last or index >= self._ends[-2] else bisect_right(self._ends, index)

    def _replace_page(self, number: int, items: list[Any]) -> None:
        pages, ends = self._pages, self._ends
        growth = len(items) - len(pages[number].items)
        if growth:
            self._count += growth
            ends[number:] = [end + growth for end in ends[number:]]
        if not items:
            del pages[number], ends[number]
        elif len(items) > PAGE_ITEMS_MAX:
            half = len(items) // 2
            pages[number : number + 1] = [_Page(items[:-half]), _Page(items[-half:])]
            ends.insert(number, ends[number] - half)
        else:
            pages[number] = _Page(items)
