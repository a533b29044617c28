"""Frames of any size are packed and decoded in pieces."""

import tracemalloc
from collections.abc import Sized
from typing import Any

import msgpack
import pytest

from rafter_core.sessions.session import IDLE_MILLISECONDS_MAX, Sessions, kept_bytes
from rafter_core.slices import finish, freeing
from rafter_kv.data.state.image_frames import CHUNK_BYTES, bodies_in, body_of, chunks_of, unpacked
from rafter_kv.results import BY_KEY, MAP, PAGE_VALUES, SET, PagedArray, in_parts

MEMBERS = [b"member %d" % number for number in range(50_000)]
LONG_RESULTS = [
    MEMBERS,
    [SET, *MEMBERS],
    [b"key", MEMBERS],
    [BY_KEY, b"one", MEMBERS, b"other", [MAP, b"inner", MEMBERS]],
]


def kept(result: Any) -> Any:
    return finish(in_parts(msgpack.unpackb(msgpack.packb(result))))


@pytest.mark.slow
@pytest.mark.parametrize(
    "result", [*LONG_RESULTS, bytes(5 * CHUNK_BYTES), [None, -1, 0.5, "+OK", [], True]], ids=len
)
def test_a_chunked_body_matches_msgpack(result: Any) -> None:
    body = body_of([1, [[kept(result)]]])
    assert b"".join(body) == msgpack.packb([1, [[result]]])
    assert max(map(len, body)) < CHUNK_BYTES + 100
    assert [*map(unpacked, bodies_in(chunks_of([body])))] == [[1, [[result]]]]


@pytest.mark.slow
@pytest.mark.parametrize("result", LONG_RESULTS, ids=len)
def test_a_long_result_from_an_image_is_in_parts_and_weighs_the_same(result: Any) -> None:
    found = kept(result)
    assert isinstance(found, PagedArray)
    assert 1 < max(freeing([found])) <= PAGE_VALUES
    assert kept_bytes([found]) == kept_bytes([result])
    assert found.whole() == result


def test_the_long_results_of_a_session_that_is_forgotten_are_freed_in_parts() -> None:
    sessions, freed, result = Sessions(), list[Sized](), kept(MEMBERS)
    sessions.lazy_free = freed.extend
    _, session = sessions.admit(1, 1, 1, 0)
    assert session is not None
    session.record(1, [result])
    sessions.evict(IDLE_MILLISECONDS_MAX + 1)
    assert freed == [result]


def test_a_long_piece_of_a_frame_is_not_copied_whole() -> None:
    body = [b"head", bytes(8 << 20)]
    tracemalloc.start()
    length = sum(map(len, chunks_of([body])))
    peak_bytes = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert (length, peak_bytes < 8 * CHUNK_BYTES) == (20 + (8 << 20), True)
    assert [b"".join(each) for each in bodies_in(chunks_of([body]))] == [b"".join(body)]
