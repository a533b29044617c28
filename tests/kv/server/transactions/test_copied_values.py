"""Commands that need whole values of several groups in one place."""

import random
from collections.abc import Iterator

import pytest

from rafter_kv.data.lua_runtime.runtime import ScriptStopped
from rafter_kv.server.front_end.in_flight.transaction_lanes import TransactionLanes
from rafter_kv.server.script_effects.fiber import Fiber
from rafter_kv.server.transactions.copied_values import TOO_LARGE, CopiedValues
from rafterd.multiraft.routing.reply_sender import NO_SPACE
from tests.kv.server.script_effects.kit import Loop
from tests.kv.server.transactions.kit import Client, connected


@pytest.fixture
def client() -> Iterator[Client]:
    with connected(4) as client:
        yield client


def test_only_changed_keys_go_back_and_keep_their_deadlines(client: Client) -> None:
    client.run("SET a 1 PXAT 99000000000000")
    assert client.pipeline("COPY a b DB 3", "COPY a b DB 3") == [1, 0]
    sent = [command for _, commands, _ in client.lanes.traffic for command in commands]
    assert {(*each[:3],) for each in sent if b"RESTORE" in each} == {(b"@3", b"RESTORE", b"b")}
    assert client.pipeline("SELECT 3", "PEXPIRETIME b")[1] == 99000000000000


@pytest.mark.parametrize("line", ["RENAME a b", "BITOP NOT b a"])
@pytest.mark.parametrize("size", [1001, 980], ids=["here", "back"])
def test_a_value_that_is_too_large_to_travel_is_refused(
    client: Client, line: str, size: int
) -> None:
    client.run([b"SET", b"a", random.Random(1).randbytes(size)])
    client.lanes.bytes_max = 1000
    assert client.pipeline(line, "KEYS *") == [TOO_LARGE, [b"a"]]


def test_a_value_too_large_for_the_link_is_not_treated_as_missing() -> None:
    with pytest.raises(ScriptStopped, match="too large to travel"):
        CopiedValues(TransactionLanes(), Fiber(Loop().slices)).add(0, b"a", NO_SPACE, -1)


@pytest.mark.parametrize("line", ["RENAME a b", "BITOP NOT b a"])
def test_a_shard_works_on_a_bounded_amount_of_values(client: Client, line: str) -> None:
    client.run("SET a 1")
    client.lanes.executing_bytes += 4 * client.lanes.bytes_max
    assert str(client.run(line)).startswith("-BUSY")
    client.lanes.executing_bytes -= 4 * client.lanes.bytes_max


@pytest.mark.slow
def test_large_values_are_worked_on_in_slices(client: Client) -> None:
    client.run([b"SADD", b"a", *[b"%d" % number for number in range(20_000)]])
    turns = client.front.slice_turns
    count, members = client.multi("SUNIONSTORE b a", "SUNION a b")
    assert count == len({*members}) == 20_000
    assert client.front.slice_turns - turns > 20
