"""RAFTER.RESHARD: turns its arguments into a request for the leader of the system group."""

from __future__ import annotations

from itertools import pairwise
from typing import Final

from rafter_kv.slots import SLOT_COUNT
from rafterd.cluster_map.messages import ShardingQuery
from rafterd.cluster_map.sharding import (
    CancelResharding,
    MoveSlots,
    OperatorCommand,
    SetAutomatic,
    SpreadSlots,
)
from rafterd.multiraft.settings import GROUPS_MAX

_USAGE: Final = (
    "syntax error; expected <groups> [DRYRUN], AUTO, CANCEL, STATE, "
    "or MOVE <group> <first>[-<last>] ..."
)


def parse_reshard(arguments: list[bytes]) -> OperatorCommand | ShardingQuery:
    """Parse the arguments. Raises ValueError with a message for the client."""
    if len(arguments) > SLOT_COUNT + 2:
        raise ValueError(_USAGE)
    match [argument.lower() for argument in arguments]:
        case [b"auto"]:
            return SetAutomatic()
        case [b"cancel"]:
            return CancelResharding()
        case [b"state"]:
            return ShardingQuery()
        case [b"move", target, *ranges] if ranges:
            return MoveSlots(_number(target, "a group", 1, GROUPS_MAX), _ranges(ranges))
        case [count, *rest] if count.isdigit() and rest in ([], [b"dryrun"]):
            groups = _number(count, "the count of groups", 1, GROUPS_MAX)
            return ShardingQuery(groups) if rest else SpreadSlots(groups)
    raise ValueError(_USAGE)


def _ranges(texts: list[bytes]) -> list[tuple[int, int]]:
    ranges = []
    for text in texts:
        start, dash, end = text.partition(b"-")
        first = _number(start, "a slot", 0, SLOT_COUNT - 1)
        last = _number(end, "the end of the range", first, SLOT_COUNT - 1) if dash else first
        ranges.append((first, last))
    ranges.sort()
    for (_, last), (first, _) in pairwise(ranges):
        if first <= last:
            raise ValueError(f"slot {first} is named more than once")
    return ranges


def _number(text: bytes, name: str, lowest: int, highest: int) -> int:
    if not (len(text) < 10 and text.isdigit() and lowest <= int(text) <= highest):
        raise ValueError(f"{name} must be a number from {lowest} to {highest}")
    return int(text)
