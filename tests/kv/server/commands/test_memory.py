"""MEMORY about the node; USAGE is tested with the commands on keys."""

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import pytest

from tests.kv.fake_front_end import FakeFrontEnd, serving
from tests.support.raw_client import RawClient
from tests.support.redis_server import running_redis_cluster


class FrontEndWithMemory(FakeFrontEnd):
    used, resident, limit = 600 << 20, 700 << 20, 0

    def server_info(
        self, groups: Sequence[int] | None = None, *, with_commands: bool = False
    ) -> Mapping[str, Mapping[str, object]]:
        memory = {
            "used_memory": self.used,
            "used_memory_peak": 800 << 20,
            "used_memory_rss": self.resident,
            "maxmemory": self.limit,
        }
        keyspace = {"db0": "keys=3,expires=0,avg_ttl=0", "db2": "keys=7,expires=1,avg_ttl=0"}
        return {"Memory": memory, "Keyspace": keyspace}


@pytest.fixture
def front_end() -> FrontEndWithMemory:
    return FrontEndWithMemory(1)


@pytest.fixture
def client(front_end: FrontEndWithMemory) -> Iterator[RawClient]:
    with serving(front_end) as server, RawClient(server.port) as connected:
        yield connected


def test_the_statistics_are_those_of_info(client: RawClient) -> None:
    reply = client.command(b"MEMORY", b"STATS")
    for name, value in (
        (b"total.allocated", 600 << 20),
        (b"keys.count", 10),
        (b"keys.bytes-per-key", 60 << 20),
        (b"aof.buffer", 0),
    ):
        assert b"\r\n%b\r\n:%d\r\n" % (name, value) in reply


def test_the_doctor_names_what_is_wrong(front_end: FrontEndWithMemory, client: RawClient) -> None:
    assert b"There is no limit" in client.command(b"MEMORY", b"DOCTOR")
    front_end.limit = 650 << 20
    assert b"near the limit of 650 MiB" in client.command(b"MEMORY", b"DOCTOR")
    front_end.limit = 1 << 30
    assert b"Nothing is wrong" in client.command(b"MEMORY", b"DOCTOR")
    front_end.resident = 950 << 20
    assert b"950 MiB for 600 MiB" in client.command(b"MEMORY", b"DOCTOR")


@pytest.mark.slow
def test_other_replies_are_those_of_redis(client: RawClient, tmp_path: Path) -> None:
    with running_redis_cluster(tmp_path) as port, RawClient(port) as theirs:
        for words in (b"PURGE", b"PURGE x", b"STATS x", b"FOO", b"USAGE", b"USAGE nope"):
            command = (b"MEMORY", *words.split())
            assert client.command(*command) == theirs.command(*command), words
    assert client.command(b"MEMORY", b"MALLOC-STATS").startswith(b"$45\r\nStats not supported")
