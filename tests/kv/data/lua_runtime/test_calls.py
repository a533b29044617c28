"""Bounding work by its ticks."""

import pytest

from rafter_kv.data.lua_runtime.calls import TickLimit
from rafter_kv.results import CommandError
from tests.kv.data.lua_runtime.runtime_kit import Calls


def test_a_tick_limit_passes_ticks_on_until_it_is_reached() -> None:
    calls = Calls()
    limit = TickLimit(2, "-ERR enough", calls.tick)
    limit.tick()
    limit.tick()
    with pytest.raises(CommandError, match="enough"):
        limit.tick()
    assert calls.ticks == 2
