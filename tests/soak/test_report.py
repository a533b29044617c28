from tests.soak.report import growth


def test_a_leak_counts_as_growth_and_a_sawtooth_does_not():
    series = {
        "memory, MiB": [500 + 3 * at for at in range(100)],
        "disk, MiB": [500 + 30 * (at % 20) for at in range(100)],
    }
    assert [has_grown for *_, has_grown in growth(series)] == [True, False]
