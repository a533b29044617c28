"""A long search in a transaction or a script gives way to the other clients of a real node."""

from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from typing import Any

import pytest
import redis

from tests.cluster.kit import running_cluster
from tests.cluster.searching import ask, create
from tests.cluster.workload import connect
from tests.support.waiting import wait_for

pytestmark = pytest.mark.long

COUNT = 2000
SLOW = ["APPLY", "+".join(["abs(@n)"] * 20), "AS", "m"] * 20
SUM = ["FT.AGGREGATE", "i", "*", "LOAD", 3, "$.n", "AS", "n", *SLOW]
SUM += ["GROUPBY", 0, "REDUCE", "SUM", 1, "@n", "AS", "sum"]
ENDLESS = "while true do redis.pcall(unpack(ARGV)) end"
LAYOUTS: dict[str, dict[str, Any]] = {
    "one group": {"groups": 1, "shards": 2},
    "four groups": {"groups": 4, "shards": 2},
    "overlapping": {"groups": 1, "shards": 1, "extra": {"raft": "batches_in_flight_max = 4"}},
}


@pytest.fixture(scope="module", params=LAYOUTS)
def client(request: pytest.FixtureRequest, tmp_path_factory) -> Iterator[redis.Redis]:
    directory = tmp_path_factory.mktemp("long_searches")
    with running_cluster(directory, 1, **LAYOUTS[request.param]) as cluster:
        wait_for(cluster[1].has_all_commands)
        with connect(cluster[1].client_port, seconds=120) as client:
            create(client, "i", "$.t AS t TAG", "ON JSON")
            pipeline: Any = client.pipeline(transaction=False)
            for at in range(COUNT):
                ask(pipeline, "JSON.SET", f"i:{at}", "$", '{"n":1}')
                if at % 200 == 199:
                    pipeline.execute()
            ask(client, "FT.SEARCH", "i", "*")
            yield client


def beside(work: Callable[[], Any], other: Callable[[], object]) -> Any:
    with ThreadPoolExecutor() as pool:
        future = pool.submit(work)
        while wait([future], 0.05).not_done:
            other()
        return future.result()


def test_a_transaction_commits_before_its_search_is_computed(client: redis.Redis) -> None:
    pipeline: Any = client.pipeline()
    ask(pipeline, "JSON.SET", "i:new", "$", '{"n":7}')
    ask(pipeline, *SUM)
    pipeline.delete("i:new").set("later", 1_000_000)
    replies = beside(pipeline.execute, lambda: client.incr("later"))
    assert replies == [b"OK", [1, [b"sum", b"%d" % (COUNT + 7)]], 1, True]
    assert client.incrby("later", 0) > 1_000_001


@pytest.mark.parametrize("other", ["GET other", "SET other 1"])
@pytest.mark.parametrize("writes", [False, True])
def test_a_script_fails_instead_of_others(client: redis.Redis, other: str, writes: bool) -> None:
    name = client.script_load("redis.call('SET', 'undone', 1) " * writes + ENDLESS)
    command = "EVALSHA" if writes else "EVALSHA_RO"
    with pytest.raises(redis.ResponseError, match="BUSY The search has kept"):
        beside(lambda: ask(client, command, name, 0, *SUM), lambda: ask(client, *other.split()))
    assert not client.exists("undone")


@pytest.mark.parametrize("command", ["EVAL", "EVAL_RO"])
def test_a_script_is_answered_while_nobody_waits(client: redis.Redis, command: str) -> None:
    connection: Any = client.connection_pool.get_connection()
    connection.send_command(command, "return redis.call(unpack(ARGV))", 0, *SUM)
    count = 0
    while not connection.can_read(0.2):  # its own commands, in later batches
        connection.send_command("SET", "other", 1)
        connection.send_command("GET", "other")
        count += 2
    assert connection.read_response() == [1, [b"sum", b"%d" % COUNT]]
    for _ in range(count):  # or they would wait for the next test's script
        with suppress(redis.ResponseError):  # a write at the leader keeps its deadline
            connection.read_response()
    client.connection_pool.release(connection)
