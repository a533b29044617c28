"""Packed nodes that would take too long to unpack."""

import lzf
import pytest

from rafter_kv.rdb.errors import RdbError
from rafter_kv.rdb.packed import unpack_listpack
from rafter_kv.rdb.primitives import write_length
from rafter_kv.rdb.types import ValueType
from tests.kv.machine.test_admission import refusals


def listpack(count: int, told: int) -> bytes:
    header = (2 * count + 7).to_bytes(4, "little") + told.to_bytes(2, "little")
    return header + b"\1\1" * count + b"\xff"


@pytest.mark.parametrize(
    "head", [(ValueType.SET_LISTPACK,), (ValueType.QUICKLIST_2, 1, 2), (ValueType.STREAM, 1, 0)]
)
@pytest.mark.parametrize("count", [10**5, 10**6])
def test_only_a_huge_compressed_listpack_is_refused(head: tuple[int, ...], count: int) -> None:
    node = listpack(count, 0xFFFF)
    data = lzf.compress(node)
    payload = bytes(head) + b"\xc3" + write_length(len(data)) + write_length(len(node)) + data
    assert bool(refusals([b"RESTORE", b"k", b"0", payload])) == (count == 10**6)


def test_a_listpack_that_understates_its_count_is_not_read_to_its_end() -> None:
    with pytest.raises(RdbError, match="more than 65535 elements"):
        unpack_listpack(listpack(10**6, 1))
