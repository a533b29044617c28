import pytest

from bench import kernels


@pytest.mark.slow
def test_every_row_is_measured() -> None:
    assert [name for name, time in kernels.measure(1).items() if time > 0] == [*kernels.ROWS]
