"""A new command without keys needs only its declaration: see `keyless_node.py`."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import redis

from tests.cluster.kit import HOST, Cluster
from tests.cluster.modes import CLUSTER_MODE

Run = Callable[..., list[Any]]
CALL_ALL = """
local replies = {}
for at, line in ipairs(ARGV) do
    local words = {}
    for word in line:gmatch('%S+') do words[#words + 1] = word end
    replies[at] = redis.pcall(unpack(words))
end
return replies"""


@pytest.fixture(scope="module", params=[1, 4], ids=["one group", "four groups"])
def node(request: pytest.FixtureRequest, module_path: Path) -> Iterator[Cluster]:
    cluster = Cluster(
        module_path / str(request.param), 1, shards=2, groups=request.param, extra=CLUSTER_MODE
    )
    cluster[1].module = "tests.cluster.extending.keyless_node"
    try:
        cluster.start(packages=Path(__file__).parents[3])
        yield cluster
    finally:
        cluster.stop()


@pytest.fixture
def client(node: Cluster) -> Iterator[redis.Redis]:
    with redis.Redis(HOST, node[1].client_port, protocol=2) as connected:
        connected.response_callbacks.clear()
        connected.flushall()
        connected.mset({f"a{number}": "x" * number for number in range(1, 7)} | {"b1": "x"})
        connected.sadd("aset", "one")
        yield connected


@pytest.fixture(params=["alone", "multi", "script", "script in multi"])
def run(request: pytest.FixtureRequest, client: redis.Redis) -> Run:
    """Return a function that executes lines, and returns their replies."""

    def execute(*lines: str) -> list[Any]:
        pipeline = client.pipeline(transaction="multi" in request.param)
        if "script" in request.param:
            replies: list[Any] = pipeline.eval(CALL_ALL, 0, *lines).execute()[0]
            return replies
        for line in lines:
            pipeline.execute_command(*line.split())
        return pipeline.execute(raise_on_error=False)

    return execute


def test_new_reads_combine_the_results_of_their_groups(run: Run) -> None:
    sizes = [[b"a%d" % number, number] for number in range(1, 7)]
    assert run("P.COUNT a", "P.SIZES a", "P.ECHO hi") == [7, [*sizes, [b"aset", 1]], [b"hi"]]
    assert run("P.ECHO hi") == [[b"hi"]]
    assert run("P.COUNT none", "P.SIZES none") == [0, []]


def test_new_reads_see_earlier_writes(run: Run) -> None:
    writes = "DEL a1 a2 a3 a4", "APPEND a5 x", "SET a9 x", "SADD aset two"
    sizes = [[b"a5", 6], [b"a6", 6], [b"a9", 1], [b"aset", 2]]
    assert run(*writes, "P.SIZES a", "P.COUNT a")[-2:] == [sizes, 4]
    assert run("FLUSHDB", "SET a7 x", "P.SIZES a", "P.COUNT a")[-2:] == [[[b"a7", 1]], 1]
    assert run("SWAPDB 0 1", "P.SIZES a", "SWAPDB 0 1", "P.SIZES a")[1::2] == [[], [[b"a7", 1]]]


@pytest.mark.parametrize(("name", "reply"), [("P.DEL", 8), ("P.CLEAR", b"OK")])
def test_a_new_write_is_no_flush(run: Run, client: redis.Redis, name: str, reply: object) -> None:
    replies = run("SET a9 x", f"{name} a", "GET b1", "EXISTS a1 a9", "SET a2 new", "DBSIZE")
    assert replies == [b"OK", reply, b"x", 0, b"OK", 2]
    assert client.execute_command("P.SIZES", "a") == [[b"a2", 3]]
    assert client.dbsize() == 2


def test_an_error_is_the_reply_and_changes_nothing(run: Run) -> None:
    *errors, count = run("P.SIZES 1", "P.COUNT 1", "P.DEL 1", "DBSIZE")
    assert ["a prefix has only letters" in str(error) for error in errors] == [True] * 3
    assert count == 8


def test_a_read_of_one_replica_is_never_executed_from_the_log(run: Run) -> None:
    written, noise = run("SET a1 y", "P.NOISE")
    assert (written, type(noise), len(noise)) == (b"OK", bytes, 8)


def test_a_new_write_is_undone_with_its_script(client: redis.Redis) -> None:
    with pytest.raises(redis.ResponseError, match="stopped"):
        client.eval("redis.call('P.DEL', 'a') local s = 'x' while true do s = s .. s end", 0)
    assert client.execute_command("P.COUNT", "a") == 7


def test_only_own_groups_answer_for_one_shard(node: Cluster, client: redis.Redis) -> None:
    counts = []
    for shard in (1, 2):
        with redis.Redis(HOST, node[1].client_port + shard) as of_shard:
            counts.append(of_shard.execute_command("P.COUNT", "a"))
            assert len(of_shard.execute_command("P.SIZES", "a")) == 7
            assert of_shard.execute_command("P.ECHO", "hi") == [b"hi"]
    assert sum(counts) == 7
    for shard in (1, 2):
        client.mset({f"c{number}": "x" for number in range(8)})
        with redis.Redis(HOST, node[1].client_port + shard) as of_shard:
            assert of_shard.execute_command("P.DEL", "c") == 8
