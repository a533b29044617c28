"""A `BitArray` behaves like a `bytearray`, and shares what it has not written."""

from random import Random
from typing import Any

import pytest

from rafter_kv.data.values.bit_array import BitArray


def blocks_of(array: BitArray) -> dict[int, bytearray]:
    runs: list[Any] = array.allocations()
    return {id(block): block for run in runs for block in run if any(block)}


@pytest.mark.parametrize("sizes", [(1, 4095, 4096), (1 << 20,), (8, 1_100_000)])
def test_clones_change_independently(sizes: tuple[int, ...]) -> None:
    draw, pairs = Random(1), [(BitArray(), bytearray())]
    for step in range(60):
        array, model = draw.choice(pairs)
        if step % 12 == 0:
            model += bytes(draw.choice(sizes))
            array.lengthen(len(model))
        for position in (step % 8, draw.randrange(8 * len(model)), 8 * len(model) - 1):
            assert array.has(position) == bool(model[position // 8] & 1 << position % 8)
            array.set(position)
            model[position // 8] |= 1 << position % 8
        begin = draw.randrange(len(model))
        data = draw.randbytes(min(len(model) - begin, 5000))
        array.write(begin, data)
        model[begin : begin + len(data)] = data
        assert array.read(begin, begin + len(data)) == data
        if step % 14 == 0:
            pairs.append((array.fork(), model.copy()))
        if step % 5 == 0:
            next(array.relocating())
    assert all(array.read(0, len(model)) == model for array, model in pairs)


def test_only_written_blocks_are_allocated_copied_and_moved() -> None:
    array = BitArray()
    array.lengthen(100 << 20)
    array.write(0, bytes(1 << 20))
    assert not array.allocations()
    array.write(0, b"x" * 40_960)
    before, clone = blocks_of(array), array.fork()
    clone.set(0)
    assert len(blocks_of(clone).keys() - before.keys()) == 1
    assert not any(array.relocating())
    assert len(blocks_of(array).keys() - before.keys()) == len(before) == 10
