from tests.soak.report import aging, growth


def test_a_leak_counts_as_growth_and_a_sawtooth_does_not():
    series = {
        "memory, MiB": [500 + 3 * at for at in range(100)],
        "disk, MiB": [500 + 30 * (at % 20) for at in range(100)],
    }
    assert [has_grown for *_, has_grown in growth(series)] == [True, False]


def test_a_node_has_aged_if_it_is_much_larger_or_slower_than_a_fresh_one():
    assert [shows for *_, shows in aging((600, 5), (300, 3))] == [True, False]
    assert [shows for *_, shows in aging((340, 27), (300, 1))] == [False, True]
