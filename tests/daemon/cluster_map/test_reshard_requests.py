"""The arguments of RAFTER.RESHARD."""

import pytest

from rafterd.cluster_map.messages import ShardingQuery
from rafterd.cluster_map.reshard_requests import parse_reshard
from rafterd.cluster_map.sharding import CancelResharding, MoveSlots, SetAutomatic, SpreadSlots


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        (b"8", SpreadSlots(8)),
        (b"8 DryRun", ShardingQuery(8)),
        (b"STATE", ShardingQuery()),
        (b"auto", SetAutomatic()),
        (b"CANCEL", CancelResharding()),
        (b"MOVE 2 16383 0-9", MoveSlots(2, [(0, 9), (16383, 16383)])),
    ],
)
def test_each_form_is_understood(line: bytes, expected: object) -> None:
    assert parse_reshard(line.split()) == expected


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        (b"0", "count of groups"),
        (b"9" * 50, "count of groups"),
        (b"8 now", "syntax"),
        (b"AUTO DRYRUN", "syntax"),
        (b"MOVE 2", "syntax"),
        (b"MOVE 0 1", "a group"),
        (b"MOVE 2 16384", "a slot"),
        (b"MOVE 2 9-3", "end of the range"),
        (b"MOVE 2 5 0-5", "slot 5 is named more than once"),
    ],
)
def test_wrong_arguments_are_explained(line: bytes, reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        parse_reshard(line.split())
