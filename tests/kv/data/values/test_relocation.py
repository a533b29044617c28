import pytest

from rafter_kv.data.values.relocation import fill_free_lists


@pytest.mark.parametrize("length", [2, 3])
def test_the_scattered_remains_of_old_tuples_do_not_become_the_next_copies(length: int) -> None:
    def tuples(count: int) -> list[tuple[int, ...]]:
        return [*zip(*[bytes(count)] * length, strict=True)]

    data = tuples(20_000)
    addresses = {*map(id, data[::10])}
    del data[::10]
    fill_free_lists(length)
    assert len(addresses.intersection(map(id, tuples(1000)))) < 100
