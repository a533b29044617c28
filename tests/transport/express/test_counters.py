import pytest

from rafter_transport.express.context import ExpressCounters
from rafter_transport.express.send_machine import Ending


def test_counters_begin_at_zero_and_have_one_for_each_ending_of_both_sides() -> None:
    counters = ExpressCounters()
    assert set(counters.as_dict().values()) == {0}
    for ending in Ending:
        for side in ("sends", "receives"):
            counters.add(f"{side}_{ending.value.replace(' ', '_')}")
    assert sum(counters.as_dict().values()) == 2 * len(Ending)
    with pytest.raises(AttributeError):
        counters.add("unknown")
