import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafter_kv.data.algorithms.trigonometry import QUICK, SAME_EVERYWHERE

ANGLES = st.floats(-math.pi, math.pi).filter(lambda angle: not angle or abs(angle) > 1e-15)


@given(ANGLES, st.floats(0, 1).filter(lambda sine: not sine or sine > 1e-15))
def test_both_kinds_of_functions_agree_but_for_the_last_digit(angle: float, sine: float) -> None:
    for value, quick in (
        (SAME_EVERYWHERE.sin(angle), QUICK.sin(angle)),
        (SAME_EVERYWHERE.cos(angle), QUICK.cos(angle)),
        (SAME_EVERYWHERE.asin(sine), QUICK.asin(sine)),
    ):
        assert abs(value - quick) <= math.ulp(quick)


@pytest.mark.parametrize(
    ("found", "digits"),
    [
        (SAME_EVERYWHERE.sin(1.0), "0.8414709848078965066525023216303"),
        (SAME_EVERYWHERE.cos(1.0), "0.5403023058681397174009366074430"),
        (SAME_EVERYWHERE.asin(0.5), "0.5235987755982988730771072305466"),
        (SAME_EVERYWHERE.asin(1.0), "1.5707963267948966192313216916398"),
    ],
)
def test_writes_get_the_nearest_doubles(found: float, digits: str) -> None:
    assert found == float(digits)
