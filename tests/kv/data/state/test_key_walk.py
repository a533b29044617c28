import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from rafter_core.slices import STEPS_PER_SLICE, finish
from rafter_kv.data.state.key_walk import ScanPage, scan_keys
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.slots import POSITION_BITS
from tests.kv.data.state.kit import filled, keys_of


def page_of(keyspace: KeySpace, position: int, count: int, now_ms: int) -> ScanPage:
    return finish(scan_keys(keyspace, position, count, now_ms))


def test_a_scan_returns_each_key_exactly_once() -> None:
    keyspace = filled(3000)
    found, position = [], 0
    for _ in range(3000):
        page = page_of(keyspace, position, 7, 0)
        found += page.keys
        position = page.position
        if not position:
            break
    assert sorted(found) == sorted(keys_of(keyspace, 0))


@pytest.mark.slow
@settings(max_examples=50)
@given(st.data())
def test_a_scan_misses_no_key_that_stays_while_others_come_and_go(data: st.DataObject) -> None:
    keyspace = filled(60)
    stay = {b"key:%d" % number for number in range(0, 60, 2)}
    found: list[bytes] = []
    position, steps = 0, 0
    while True:
        page = page_of(keyspace, position, data.draw(st.integers(1, 9)), 0)
        found += page.keys
        position, steps = page.position, steps + 1
        if not position:
            break
        for number in data.draw(st.lists(st.integers(0, 30), max_size=4)):
            keyspace.remove(b"key:%d" % (2 * number + 1))
            keyspace.put(b"other:%d" % (steps * 100 + number), b"")
    assert stay <= set(found)
    assert len(set(found)) == len(found)


@pytest.mark.interpreted
def test_keys_with_the_same_scan_position_are_returned_together(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    same = 5 << 10 | 3
    monkeypatch.setattr(
        "rafter_kv.data.state.table.hashing._digest", lambda _: same.to_bytes(8, "big")
    )
    keyspace = filled(20)
    page = page_of(keyspace, 0, 1, 0)
    assert (len(page.keys), page.position) == (20, 0)


@pytest.mark.parametrize("position", [-1, 1 << POSITION_BITS])
def test_a_position_out_of_range_is_refused(position: int) -> None:
    with pytest.raises(ValueError, match="out of range"):
        page_of(KeySpace(), position, 1, 0)


@pytest.mark.slow
@pytest.mark.parametrize("count", [10, 700, 2900])
def test_a_large_bucket_is_scanned_in_slices_and_each_of_its_keys_once(count: int) -> None:
    keyspace = KeySpace()
    for number in (3, 4):
        keyspace.table.objects[number] = {b"%d:%d" % (number, at): b"" for at in range(2000)}
        keyspace.table.pages.block_counts[0] += 2000
        keyspace.table._object_count += 2000
    assert len([*scan_keys(keyspace, 0, min(count, 700), 0)]) >= 2000 // STEPS_PER_SLICE
    pages = [page_of(keyspace, 0, count, 0)]
    while pages[-1].position:
        pages.append(page_of(keyspace, pages[-1].position, count, 0))
    assert sorted(key for page in pages for key in page.keys) == sorted(keys_of(keyspace, 0))
    assert all(count // 2 <= len(page.keys) <= count + count // 8 for page in pages[:-1])
