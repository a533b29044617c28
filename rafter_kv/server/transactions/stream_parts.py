"""Divides a read of streams among their groups, and joins the results."""

from __future__ import annotations

from typing import Any, Final

from rafter_core.slices import as_list
from rafter_kv.data.commands.stream_reading import ReadRequest
from rafter_kv.results import BY_KEY, NO_ARRAY, PagedArray, Result, array_of
from rafter_kv.server.dispatch.splitter import ARGUMENTS_PER_PART_MAX
from rafter_kv.slot_table import SlotTable
from rafter_kv.slots import slot_of

STREAMS_PER_PART: Final = ARGUMENTS_PER_PART_MAX // 2


class StreamPart:
    """Distinct streams of one group, which one command reads."""

    def __init__(self, group: int) -> None:
        self.group = group
        self.positions: dict[bytes, int] = {}
        """Where each key is among those of the whole command."""


class StreamParts:
    """An XREAD or XREADGROUP with valid options, in parts of up to `size` streams."""

    def __init__(self, command: list[bytes], size: int) -> None:
        request = ReadRequest(command)
        self.keys = as_list(request.keys)
        self.ids = as_list(request.ids)
        self.options = command[: -2 * len(self.keys)]
        """The words before the keys."""
        self.parts: list[StreamPart] = []
        self._size = size
        self._last: dict[int, StreamPart] = {}

    def divide(self, table: SlotTable, begin: int, end: int) -> None:
        """Add the next streams to `parts`."""
        group_by_slot = table.group_by_slot
        for at in range(begin, min(end, len(self.keys))):
            key = self.keys[at]
            group = group_by_slot[slot_of(key)]
            part = self._last.get(group)
            if part is None or len(part.positions) == self._size or key in part.positions:
                part = self._last[group] = StreamPart(group)
                self.parts.append(part)
            part.positions[key] = at

    def command_of(self, part: StreamPart) -> list[bytes]:
        """Return the command that reads a part."""
        return [*self.options, *part.positions, *[self.ids[at] for at in part.positions.values()]]

    def joined(self, results: list[Any]) -> Result:
        """Join the results of all parts in the order of the keys. None may have failed.

        Each is BY_KEY with the keys that have entries, or NO_ARRAY with the last ID of each key.
        """
        found: dict[int, list[Result]] = {}
        last_ids: list[Result] = [None] * len(self.keys)
        for number, part in enumerate(self.parts):
            result, at = _values_of(results[number]), 1
            if result[0] == BY_KEY:
                for at in range(1, len(result), 2):
                    found[part.positions[result[at]]] = result[at : at + 2]
            else:
                for position in part.positions.values():
                    last_ids[position] = result[at]
                    at += 1
        if found:
            return array_of(BY_KEY, [value for key in sorted(found) for value in found[key]])
        return [NO_ARRAY, *last_ids]


def _values_of(result: list[Any] | PagedArray) -> list[Any]:
    """Return an array as a marked list. The arrays within it stay in pages."""
    if isinstance(result, PagedArray):
        return [result.mark, *[value for page in result.pages() for value in page]]
    return result
