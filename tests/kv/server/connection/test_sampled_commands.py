"""Which keys count as used together, wherever their operation runs."""

import pytest

from rafter_kv.slots import slot_of
from tests.kv.fake_front_end import FakeFrontEnd, serving
from tests.kv.server.transactions.kit import Client, Line, script

UNDECLARED = "redis.call('GET', 'b') return redis.call('INCR', 'c')"


@pytest.mark.parametrize("groups", [1, 4])
@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        (["get a", "PING", "GET", "SET b 1", "DBSIZE"], [("ab", 1, False), ("ab", 1, True)]),
        (["get a", "PING"], [("a", 1, False)]),
        (["MSET a 1 b 2", "ZUNION 9 a", "XREAD STREAMS a b c"], [("ab", 1, True)]),
        (["MULTI", "INCR a", "GET b", "EXEC"], [("ab", 2, True)]),
        (["WATCH c", "MULTI", "INCR a", "EXEC"], [("ac", 1, True)]),
        ([script(UNDECLARED, "a")], [("abc", 3, True)]),
    ],
)
def test_each_operation_is_one_sample_with_all_its_keys(
    groups: int, lines: list[Line], expected: list[tuple[str, int, bool]]
) -> None:
    with serving(FakeFrontEnd(groups)) as server, Client(server) as client:
        client.pipeline(*lines)
        statistics = server.front_end.clients.statistics
        samples = server.call(lambda: statistics.command_sampler.take() + statistics.sampler.take())
    assert [({*each.slots}, each.commands, each.is_write) for each in samples] == [
        ({slot_of(key.encode()) for key in keys}, *rest) for keys, *rest in expected
    ]
