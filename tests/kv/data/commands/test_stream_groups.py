"""Consumer groups of streams, beside a real redis-server."""

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tests.differential.stream_groups import BEGIN, COMMANDS, Command
from tests.kv.differential import Pair
from tests.kv.stream_comparison import run_streams


@pytest.mark.slow
@settings(max_examples=250, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.lists(COMMANDS, min_size=5, max_size=40))
def test_groups_deliver_as_those_of_redis(pair: Pair, commands: list[list[Command]]) -> None:
    pair.clear()
    run_streams(pair, [*BEGIN, *[command for several in commands for command in several]])


def test_entries_read_may_exceed_the_length_of_the_stream(pair: Pair) -> None:
    pair.clear()
    pair.run([
        [b"XADD", b"s", b"8-0", b"f", b"v"],
        [b"XGROUP", b"CREATE", b"s", b"g", b"$", b"ENTRIESREAD", b"2"],
        [b"XINFO", b"GROUPS", b"s"],
    ])  # fmt: skip
