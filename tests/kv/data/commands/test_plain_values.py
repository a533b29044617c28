from __future__ import annotations

import pytest

from rafter_core.slices import finish
from rafter_kv.data.commands.plain_values import keep_parts, plain_value
from rafter_kv.data.rdb.values import HashData, ListData, SetData, SortedSetData, Value
from rafter_kv.data.values.long_string import LongString
from tests.kv.data.rdb.redis_values import comparable

MANY = [b"%d" % number for number in range(5000)]
VALUES: list[Value] = [
    b"text",
    HashData(dict.fromkeys(MANY, b"x")),
    SetData(MANY),
    SortedSetData({member: int(member) / 7 for member in MANY}),
    ListData(MANY * 2),
]


@pytest.mark.slow
@pytest.mark.parametrize("value", VALUES, ids=lambda value: type(value).__name__)
def test_values_of_each_type_come_back_whole_and_stay_equal(value: Value) -> None:
    kept = finish(keep_parts(iter([value])))
    plain = plain_value(kept)
    assert comparable(plain) == comparable(value)
    assert plain_value(finish(keep_parts(iter([plain])))) == plain


def test_a_string_in_blocks_is_dumped_as_any_other() -> None:
    text = bytes(range(256)) * 1000
    assert plain_value(LongString(text)) == text
