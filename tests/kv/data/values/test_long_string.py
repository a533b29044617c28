import pytest
from hypothesis import given
from hypothesis import strategies as st
from xxhash import xxh3_64_intdigest

from rafter_kv.data.values.long_string import BLOCK_BYTES, LongString

# Near the borders of blocks.
PLACES = st.builds(
    lambda blocks, offset: max(0, blocks * BLOCK_BYTES + offset),
    st.integers(0, 5),
    st.integers(-3, 3),
)
PATCHES = st.builds(lambda byte, length: bytes([byte]) * length, st.integers(1, 255), PLACES)


@pytest.mark.slow
@given(PATCHES, st.lists(st.tuples(PLACES, PATCHES), max_size=6), PLACES, PLACES)
def test_it_behaves_like_a_bytearray(
    value: bytes, writes: list[tuple[int, bytes]], begin: int, end: int
) -> None:
    text, model = LongString(value), bytearray(value)
    for at, patch in writes:
        before, fork = text.whole(), text.fork()
        fork.write(at, patch)
        assert text.whole() == before
        text = fork
        model.extend(bytes(max(0, at - len(model))))
        model[at : at + len(patch)] = patch
    assert text.whole() == model
    assert len(text) == text.size_bytes == len(model)
    assert text.part(begin, end) == model[begin:end]
    assert all(len(block) == BLOCK_BYTES for block in text.blocks()[:-1])
    assert text.digest(7) == xxh3_64_intdigest(bytes(model), seed=7)


@pytest.mark.parametrize("at", [0, 8 << 20, (16 << 20) - 1])
def test_a_change_of_a_byte_copies_one_block(at: int) -> None:
    text = LongString(bytes(16 << 20))
    fork = text.fork()
    fork.write(at, b"x")
    changed = [a is not b for a, b in zip(text.blocks(), fork.blocks(), strict=True)]
    assert sum(changed) == 1
