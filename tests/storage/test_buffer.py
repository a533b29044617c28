"""Tests of rafter_storage.buffer."""

import ctypes
import mmap
import os
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafter_storage.buffer import JOINED_BYTES_MAX, FragmentedBuffer, FragmentPool
from rafter_storage.errors import StorageError
from rafter_storage.file_system import REAL_FILE_SYSTEM, Buffer, RealFileSystem

PAGE = mmap.PAGESIZE
LARGE = JOINED_BYTES_MAX + 1

# What is done to a buffer: bytes are appended, lists of bytes are added, a number is padded to,
# and None has the bytes joined or copied in between.
Step = bytes | list[bytes] | int | None
PIECES = st.one_of(
    st.binary(max_size=40),
    st.builds(
        lambda length, fill: bytes([fill]) * length,
        st.sampled_from([LARGE - 1, LARGE, PAGE - 1, PAGE, PAGE + 1, 3 * PAGE]),
        st.integers(1, 255),
    ),
)
STEPS = st.lists(
    st.one_of(
        PIECES,
        st.lists(PIECES, max_size=4),
        st.sampled_from([1, 2, 3, 8, 512, PAGE, 5000]),
        st.none(),
    ),
    max_size=12,
)
MODES = st.sampled_from([(1, 1), (512, 1), (512, 3), (PAGE, 1), (PAGE, 2), (PAGE, 32)])


def address(buffer: Buffer) -> int:
    """Where the bytes of a buffer lie in memory."""
    return ctypes.addressof(ctypes.c_char.from_buffer(buffer))


def make(alignment: int, fragment_pages: int = 1, fragments_max: int = 8) -> FragmentedBuffer:
    if alignment == 1:
        return FragmentedBuffer()
    return FragmentedBuffer(alignment, FragmentPool(fragment_pages * PAGE, fragments_max))


def pad(buffer: FragmentedBuffer, multiple: int) -> None:
    """Append zeros until the length is a multiple of this."""
    buffer.append(bytes(-len(buffer) % multiple))


def filled(alignment: int, steps: list[Step], pages: int = 1) -> tuple[FragmentedBuffer, bytes]:
    """A buffer after some steps, and the bytes that should be in it."""
    buffer = make(alignment, pages)
    expected = b""
    for step in steps:
        if isinstance(step, bytes):
            buffer.append(step)
            expected += step
        elif isinstance(step, list):
            buffer.extend(step)
            expected += b"".join(step)
        elif isinstance(step, int):
            pad(buffer, step)
            expected += bytes(-len(expected) % step)
        else:
            buffer.settle()
        if len(expected) % 3:
            assert len(buffer) == len(expected)
    return buffer, expected


@pytest.mark.slow
@given(MODES, STEPS)
def test_the_buffers_of_any_steps_are_the_concatenation(
    mode: tuple[int, int], steps: list[Step]
) -> None:
    alignment, pages = mode
    buffer, expected = filled(alignment, steps, pages)
    assert len(buffer) == len(expected)
    pad(buffer, alignment)
    expected += bytes(-len(expected) % alignment)
    assert b"".join(buffer.buffers()) == expected
    assert all(len(part) for part in buffer.buffers())


# ---- gathering -------------------------------------------------------------------------------


def test_small_neighbours_become_one_buffer_and_large_pieces_stay_where_they_are() -> None:
    buffer = FragmentedBuffer()
    body = b"b" * LARGE
    for piece in (b"prefix", body, b"\0", b"prefix", b"body"):
        buffer.append(piece)
    first, second, third = buffer.buffers()
    assert (first, third) == (b"prefix", b"\0prefixbody")
    assert second is body


def test_the_largest_piece_that_is_joined_is_as_large_as_stated() -> None:
    buffer = FragmentedBuffer()
    buffer.append(b"prefix")
    buffer.append(b"b" * JOINED_BYTES_MAX)
    assert [len(part) for part in buffer.buffers()] == [6 + JOINED_BYTES_MAX]


def test_a_thousand_records_become_one_buffer() -> None:
    buffer = FragmentedBuffer()
    for _ in range(1000):
        buffer.extend((b"p" * 96, b"b" * 121, bytes(7)))
    assert [len(part) for part in buffer.buffers()] == [224_000]


def test_bytes_can_be_appended_after_a_look_at_them() -> None:
    buffer = FragmentedBuffer()
    buffer.append(b"ab")
    assert buffer.buffers() == [b"ab"]
    buffer.append(b"cd")
    assert buffer.buffers() == [b"ab", b"cd"]


@pytest.mark.parametrize("alignment", [1, PAGE])
def test_an_empty_buffer_has_nothing_to_write(alignment: int) -> None:
    buffer = make(alignment)
    assert buffer.buffers() == []
    buffer.append(b"")
    buffer.extend([b"", b""])
    assert buffer.buffers() == []
    assert len(buffer) == 0
    buffer.write(REAL_FILE_SYSTEM, -1, 0)
    buffer.release()


# ---- aligned memory --------------------------------------------------------------------------


@pytest.mark.slow
@given(st.sampled_from([512, PAGE]), STEPS)
def test_aligned_buffers_begin_and_end_on_the_alignment(alignment: int, steps: list[Step]) -> None:
    buffer, _ = filled(alignment, steps, 2)
    pad(buffer, alignment)
    parts = buffer.buffers()
    assert all(address(part) % alignment == 0 and len(part) % alignment == 0 for part in parts)


def test_a_fragment_is_filled_to_its_end_before_the_next_is_taken() -> None:
    buffer = make(PAGE)
    buffer.append(b"a" * (PAGE - 1))
    buffer.append(b"b")
    assert [len(part) for part in buffer.buffers()] == [PAGE]
    buffer.append(b"c" * (2 * PAGE + 1))
    pad(buffer, PAGE)
    parts = buffer.buffers()
    assert [len(part) for part in parts] == [PAGE] * 4
    assert b"".join(parts) == b"a" * (PAGE - 1) + b"b" + b"c" * (2 * PAGE + 1) + bytes(PAGE - 1)


def test_bytes_that_are_not_padded_cannot_be_written() -> None:
    buffer = make(512)
    buffer.append(b"x" * 513)
    with pytest.raises(StorageError, match="513 bytes are no multiple of the alignment 512"):
        buffer.buffers()
    pad(buffer, 512)
    assert b"".join(buffer.buffers()) == b"x" * 513 + bytes(511)


@pytest.mark.parametrize("alignment", [0, -1, 3, 2 * PAGE])
def test_an_alignment_that_pages_do_not_have_is_refused(alignment: int) -> None:
    with pytest.raises(ValueError, match=f"alignment {alignment} does not divide a page"):
        FragmentedBuffer(alignment)


@pytest.mark.parametrize("fragment_bytes", [0, -PAGE, PAGE + 1])
def test_fragments_are_whole_pages(fragment_bytes: int) -> None:
    with pytest.raises(ValueError, match=f"fragments of {fragment_bytes} bytes"):
        FragmentPool(fragment_bytes)


class ScarceMemory(FragmentPool):
    """A pool that cannot always get memory."""

    left = 1

    def acquire(self) -> mmap.mmap:
        if not self.left:
            raise MemoryError
        self.left -= 1
        return super().acquire()


def test_a_memory_error_loses_and_repeats_nothing() -> None:
    pool = ScarceMemory(PAGE, 8)
    buffer = FragmentedBuffer(PAGE, pool)
    buffer.append(b"a" * PAGE + b"b")
    with pytest.raises(MemoryError):
        buffer.settle()
    pool.left = 9
    buffer.append(b"c")
    pad(buffer, PAGE)
    assert b"".join(buffer.buffers()) == b"a" * PAGE + b"bc" + bytes(PAGE - 2)
    buffer.release()
    assert pool.idle_count == 2


# ---- the pool --------------------------------------------------------------------------------


def build(pool: FragmentPool, data: bytes) -> FragmentedBuffer:
    buffer = FragmentedBuffer(PAGE, pool)
    buffer.append(data)
    pad(buffer, PAGE)
    assert b"".join(buffer.buffers()).startswith(data)
    return buffer


def test_reused_fragments_hold_no_old_data() -> None:
    pool = FragmentPool(PAGE, 4)
    first = build(pool, b"a" * PAGE)
    place = address(first.buffers()[0])
    first.release()
    second = build(pool, b"b")
    assert address(second.buffers()[0]) == place
    assert b"".join(second.buffers()) == b"b" + bytes(PAGE - 1)


def test_a_pool_keeps_no_more_than_its_bound() -> None:
    pool = FragmentPool(PAGE, 2)
    buffers = [build(pool, b"x" * (3 * PAGE)) for _ in range(2)]
    for buffer in buffers:
        buffer.release()
    assert pool.idle_count == 2
    build(pool, b"x" * (5 * PAGE)).release()
    assert pool.idle_count == 2


def test_without_a_pool_nothing_is_kept() -> None:
    buffer = FragmentedBuffer(PAGE)
    buffer.append(b"x" * PAGE)
    assert b"".join(buffer.buffers()) == b"x" * PAGE
    buffer.release()
    pool = FragmentPool(PAGE, 0)
    build(pool, b"x").release()
    assert pool.idle_count == 0


USES: dict[str, Callable[[FragmentedBuffer], object]] = {
    "len": len,
    "append": lambda buffer: buffer.append(b"x"),
    "extend": lambda buffer: buffer.extend([b"x"]),
    "settle": lambda buffer: buffer.settle(),
    "buffers": lambda buffer: buffer.buffers(),
    "write": lambda buffer: buffer.write(REAL_FILE_SYSTEM, -1, 0),
}


@pytest.mark.parametrize("alignment", [1, PAGE])
@pytest.mark.parametrize("use", USES)
def test_use_after_release_is_refused(alignment: int, use: str) -> None:
    buffer = make(alignment)
    buffer.append(b"x")
    buffer.release()
    with pytest.raises(StorageError, match="after it had been released"):
        USES[use](buffer)


def test_a_buffer_released_twice_gives_its_memory_back_once() -> None:
    pool = FragmentPool(PAGE, 4)
    buffer = build(pool, b"x")
    buffer.release()
    buffer.release()
    assert pool.idle_count == 1


def test_a_fragment_released_twice_is_refused() -> None:
    pool = FragmentPool(PAGE, 4)
    fragment = pool.acquire()
    pool.release(fragment)
    with pytest.raises(StorageError, match="released twice"):
        pool.release(fragment)
    assert pool.idle_count == 1


def test_views_outlive_the_release_and_keep_their_fragment_from_others() -> None:
    pool = FragmentPool(PAGE, 4)
    buffer = build(pool, b"a" * (2 * PAGE))
    seen = memoryview(buffer.buffers()[0])[5:15]
    buffer.release()
    assert pool.idle_count == 1
    build(pool, b"b" * (3 * PAGE))
    assert bytes(seen) == b"a" * 10


# ---- writing ---------------------------------------------------------------------------------


class CountedWrites(RealFileSystem):
    def __init__(self) -> None:
        self.counts: list[int] = []

    def pwritev(self, descriptor: int, buffers: Sequence[Buffer], offset: int) -> int:
        self.counts.append(len(buffers))
        return super().pwritev(descriptor, buffers, offset)


@pytest.mark.parametrize(("alignment", "count"), [(1, 3), (512, 2), (PAGE, 2)])
def test_a_job_is_written_with_one_call_of_few_buffers(
    tmp_path: Path, alignment: int, count: int
) -> None:
    records = [b"p" * 96, b"body" * 30, bytes(7)] * 256 + [b"L" * LARGE, b"end"]
    buffer = make(alignment, 8)
    for record in records:
        buffer.append(record)
    pad(buffer, alignment)
    expected = b"".join(records)
    expected += bytes(-len(expected) % alignment)
    files = CountedWrites()
    descriptor = files.open(tmp_path / "file", os.O_RDWR | os.O_CREAT)
    buffer.write(files, descriptor, 8)
    files.close(descriptor)
    buffer.release()
    assert (tmp_path / "file").read_bytes() == bytes(8) + expected
    assert files.counts == [count]


def test_direct_writing_takes_the_aligned_buffers(tmp_path: Path) -> None:
    flags = os.O_RDWR | os.O_CREAT | os.O_DIRECT | os.O_DSYNC
    try:
        descriptor = REAL_FILE_SYSTEM.open(tmp_path / "file", flags)
    except OSError as error:
        pytest.skip(f"the file system of the tests has no O_DIRECT: {error}")
    pool = FragmentPool(4 * PAGE, 2)
    try:
        expected = b""
        for job in range(3):
            buffer = FragmentedBuffer(PAGE, pool)
            for number in range(50):
                buffer.append(bytes([job * 50 + number]) * (number * 31))
            buffer.append(os.urandom(70_001))
            pad(buffer, PAGE)
            data = b"".join(buffer.buffers())
            buffer.write(REAL_FILE_SYSTEM, descriptor, len(expected))
            buffer.release()
            expected += data
            assert pool.idle_count == 2
    finally:
        os.close(descriptor)
    assert (tmp_path / "file").read_bytes() == expected


def test_direct_writing_refuses_memory_that_is_not_aligned(tmp_path: Path) -> None:
    flags = os.O_RDWR | os.O_CREAT | os.O_DIRECT
    try:
        descriptor = REAL_FILE_SYSTEM.open(tmp_path / "file", flags)
    except OSError as error:
        pytest.skip(f"the file system of the tests has no O_DIRECT: {error}")
    buffer = FragmentedBuffer()
    buffer.append(b"x" * 100)
    try:
        with pytest.raises(OSError, match="Invalid argument"):
            buffer.write(REAL_FILE_SYSTEM, descriptor, 0)
    finally:
        os.close(descriptor)
