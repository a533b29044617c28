"""The load generator of bench.compare, against a server that records requests."""

from __future__ import annotations

import json
import os
import re
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from bench.compare import load
from rafter_kv.slots import SLOT_COUNT, slot_of
from tests.kv.resp_server import RespServer, array, bulk

MISSING = load.missing_packages()
pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(bool(MISSING), reason=f"not installed: {' '.join(MISSING)}"),
    pytest.mark.timeout(600),  # the first one builds it, with all of gRPC
]
SECONDS_MAX = 60.0
COMMANDS = 200


@pytest.fixture(scope="module")
def program() -> Path:
    return load.build()


def address(server: RespServer) -> str:
    return f"{server.endpoint.host}:{server.endpoint.port}"


def measure(program: Path, *arguments: str) -> load.Run:
    """Run until enough commands were done, however long that takes here and now."""
    bound = ["-warm-up", "0s", "-commands-max", str(COMMANDS)]
    return load.run(program, [*bound, *arguments], SECONDS_MAX)


def test_as_many_commands_are_counted_as_the_server_has_answered(program: Path) -> None:
    with RespServer() as server:
        output = load.call(program, [
            "-addresses", address(server), "-keys", "10", "-value-bytes", "7",
            "-warm-up", "0s", "-measured", "0.3s",
        ])  # fmt: skip
    counted = json.loads(output)
    # The last reply may come when the time is over.
    assert counted["commands"] in (len(server.commands) - 1, len(server.commands))
    assert counted["commands"] == sum(count for _, count in counted["latencies_us"])
    assert counted["seconds"] >= 0.3
    assert {tuple(command[::2]) for command in server.commands} == {(b"SET", b"v" * 7)}
    assert {key for _, key, _ in server.commands} <= {b"key:%012d" % n for n in range(10)}
    assert not counted["errors"]


def test_the_latency_is_that_of_the_server(program: Path) -> None:
    def set_slowly(_: list[bytes]) -> bytes:
        time.sleep(0.02)  # the server is slow
        return b"+OK\r\n"

    with RespServer() as server:
        server.handlers[b"SET"] = set_slowly
        run = measure(program, "-addresses", address(server), "-commands-max", "20")
    assert 20 < run.p50_ms <= run.p99_ms
    assert run.rate <= 1 / 0.02


def test_the_cpu_time_is_that_of_the_servers_processes(program: Path) -> None:
    used = 0.002

    def set_with_effort(_: list[bytes]) -> bytes:
        until = time.thread_time() + used
        while time.thread_time() < until:
            pass
        return b"+OK\r\n"

    with RespServer() as server:
        server.handlers[b"SET"] = set_with_effort
        # The server is a thread of this process.
        run = measure(program, "-addresses", address(server), "-pids", str(os.getpid()))
        alone = measure(program, "-addresses", address(server))
    assert 0.8 * used < run.cpu_us / 1e6 < 2 * used
    assert alone.cpu_us == 0


@pytest.mark.parametrize(
    ("arguments", "command", "reply", "reason"),
    [
        ((), b"SET", b"-ERR no room\r\n", "ERR no room"),
        (("-gets", "100"), b"GET", b"$-1\r\n", "a value of -1 bytes was read"),
        (("-gets", "100"), b"GET", b"$3\r\nabc\r\n", "a value of 3 bytes was read"),
    ],
)
def test_a_command_that_did_not_do_its_work_does_not_count(
    program: Path, arguments: tuple[str, ...], command: bytes, reply: bytes, reason: str
) -> None:
    def answer(_: list[bytes]) -> bytes:
        return reply

    with RespServer() as server:
        server.handlers[command] = answer
        with pytest.raises(RuntimeError, match=f"no command was done: {reason}"):
            load.run(program, ["-addresses", address(server), "-warm-up", "0s", *arguments], 0.1)


def test_a_write_counts_when_a_replica_has_it(program: Path) -> None:
    waits = iter([b":0\r\n", b":1\r\n", b":2\r\n"])

    with RespServer() as server:
        server.handlers[b"WAIT"] = lambda _: next(waits, b":0\r\n")
        output = load.call(program, [
            "-addresses", address(server), "-wait", "1", "-pipeline", "3",
            "-warm-up", "0s", "-measured", "0.3s",
        ])  # fmt: skip
    counted = json.loads(output)
    assert [command[0] for command in server.commands[:8]] == [*[b"SET"] * 3, b"WAIT"] * 2
    assert counted["commands"] == 2 * 3
    assert counted["errors"] > 0
    assert counted["first_error"] == "only 0 replicas had a write in time"


def slots_answer(*servers: RespServer) -> Callable[[list[bytes]], bytes]:
    """Answer CLUSTER SLOTS: the first server leads the lower half, the second one the upper."""
    half = SLOT_COUNT // 2
    ranges = []
    for number, server in enumerate(servers):
        node = [bulk(server.endpoint.host.encode()), b":%d\r\n" % server.endpoint.port, bulk(b"id")]
        borders = b":%d\r\n" % (number * half), b":%d\r\n" % ((number + 1) * half - 1)
        ranges.append(array([*borders, array(node)]))
    return lambda _: array(ranges)


def test_as_a_client_of_a_cluster_it_asks_the_leader_of_each_key(program: Path) -> None:
    with RespServer() as lower, RespServer() as upper:
        lower.handlers[b"CLUSTER"] = slots_answer(lower, upper)
        measure(program, "-route", "cluster", "-addresses", address(lower), "-pipeline", "5")
    keys = [[c[1] for c in server.commands if c[0] == b"SET"] for server in (lower, upper)]
    assert all(keys)
    assert all(slot_of(key) < SLOT_COUNT // 2 for key in keys[0])
    assert all(slot_of(key) >= SLOT_COUNT // 2 for key in keys[1])


def test_it_fills_a_server_with_every_key_once(program: Path) -> None:
    with RespServer() as server:
        load.call(program, ["-task", "fill", "-addresses", address(server), "-keys", "4321"])
    assert [command[1] for command in server.commands] == [b"key:%012d" % n for n in range(4321)]


@pytest.mark.parametrize(
    ("writes", "form"),
    [
        ("hset", [rb"HSET", rb"key:\d{11}[0-4]", rb"0{11}[0-2]", rb"vvv"]),
        ("sadd", [rb"SADD", rb"key:\d{11}[0-4]", rb"0{11}[0-2]"]),
        ("zadd", [rb"ZADD", rb"key:\d{11}[0-4]", rb"0{11}[0-4]", rb"0{11}[0-2]"]),
    ],
)
def test_members_are_written_to_collections(program: Path, writes: str, form: list[bytes]) -> None:
    with RespServer() as server:
        server.handlers[form[0]] = lambda _: b":1\r\n"
        measure(
            program, "-addresses", address(server), "-writes", writes, "-pipeline", "4",
            "-keys", "5", "-members", "3", "-value-bytes", "3",
        )  # fmt: skip
    assert len({tuple(command) for command in server.commands}) >= 5 * 3
    for command in server.commands:
        assert len(command) == len(form)
        assert all(map(re.fullmatch, form, command)), command


@pytest.mark.parametrize("pipeline", ["1", "3"])
def test_what_is_pushed_is_popped_from_the_same_list(program: Path, pipeline: str) -> None:
    with RespServer() as server:
        server.handlers[b"LPUSH"] = lambda _: b":1\r\n"
        server.handlers[b"RPOP"] = lambda _: b"$3\r\nvvv\r\n"
        measure(
            program, "-addresses", address(server), "-writes", "lpush-rpop",
            "-value-bytes", "3", "-pipeline", pipeline,
        )  # fmt: skip
    pushes, pops = server.commands[0::2], server.commands[1::2]
    assert {push[0] for push in pushes} == {b"LPUSH"}
    assert [[b"RPOP", push[1]] for push in pushes][: len(pops)] == pops


def test_it_fills_a_server_with_whole_hashes(program: Path) -> None:
    with RespServer() as server:
        server.handlers[b"HSET"] = lambda words: b":%d\r\n" % (len(words) // 2)
        load.call(program, [
            "-task", "fill", "-addresses", address(server), "-keys", "43", "-writes", "hset",
            "-members", "100", "-value-bytes", "3",
        ])  # fmt: skip
    assert [command[1] for command in server.commands] == [b"key:%012d" % n for n in range(43)]
    for command in server.commands:
        assert command[2:] == [word for n in range(100) for word in (b"%012d" % n, b"vvv")]


def test_values_larger_than_the_kernels_buffers_arrive(program: Path) -> None:
    size = 8 << 20
    with RespServer() as server:
        run = measure(
            program, "-addresses", address(server), "-value-bytes", str(size), "-commands-max", "5"
        )
    assert {len(command[2]) for command in server.commands} == {size}
    assert run.rate > 0


def test_a_server_that_goes_away_is_an_error(program: Path) -> None:
    with RespServer() as server:

        def leave(_: list[bytes]) -> bytes:
            server.drop_connection()
            return b""

        server.handlers[b"SET"] = leave
        with pytest.raises(RuntimeError, match="a server closed a connection"):
            measure(program, "-addresses", address(server))
