import pytest

from bench import search_json
from bench.search import in_process
from rafter_kv.data.search.libraries import LIBRARIES


@pytest.mark.slow
def test_every_figure_is_measured_at_two_sizes() -> None:
    LIBRARIES.load()
    names = [figure.name for figure in in_process(100, 2, 1)]
    assert sum("÷" in name for name in names) == 4
    assert sum("2 times the size" in name for name in names) == 2
    assert all(figure.value > 0 for figure in search_json.measure(100, 1))
