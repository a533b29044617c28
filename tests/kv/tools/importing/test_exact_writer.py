from collections.abc import Sequence
from pathlib import Path

import pytest

from rafter_kv.client.client import Client
from rafter_kv.client.connection import Connection, Endpoint, ServerError, UnknownOutcome
from rafter_kv.resp.request_encoding import pack_command
from rafter_kv.tools.importing.exact_writer import ExactWriter
from rafter_kv.tools.importing.import_commands import Command
from tests.kv.data.rdb.contents import contents
from tests.support.redis_server import running_redis_port


class Interrupted(Client):
    """Loses the first transaction, or only its reply."""

    executes = False
    lost: tuple[Connection, Sequence[Command]] | None = None

    def call_many(self, commands: Sequence[Command]) -> list[object]:
        if self.lost or commands[-1] != [b"EXEC"]:
            return super().call_many(commands)
        if self.executes:
            super().call_many(commands)
        assert self._connection is not None
        self.lost, self._connection = (self._connection, commands), None
        raise UnknownOutcome


@pytest.mark.parametrize("executes", [True, False])
def test_a_batch_counts_once_whenever_it_arrives(executes: bool, tmp_path: Path) -> None:
    with running_redis_port(tmp_path) as port, Interrupted([Endpoint("127.0.0.1", port)]) as client:
        client.executes = executes
        writer = ExactWriter(client)
        assert writer.write([(2, [b"INCR", b"n"])]) == []
        writer.finish()
        assert client.lost is not None
        connection, late = client.lost
        if not executes:
            connection.exchange_many(b"".join(map(pack_command, late)), len(late), 1e9)
        connection.close()
        assert contents(port) == {(2, b"n"): (b"1", -1)}


def test_a_refused_command_does_not_cost_the_others(tmp_path: Path) -> None:
    with running_redis_port(tmp_path) as port, Client([Endpoint("127.0.0.1", port)]) as client:
        writer = ExactWriter(client)
        (error,) = writer.write([(0, [b"INCR", b"n"]), (0, [b"NEW"]), (0, [b"SWAPDB", 0, 1])])
        writer.finish()
        assert "unknown command" in error
        assert contents(port) == {(1, b"n"): (b"1", -1)}


class Crowded(Client):
    """Reports that its server spreads data, and lifts the memory limit meanwhile."""

    polls = 0

    def call(self, *arguments: bytes | str | int, read_only: bool | None = None) -> object:
        super().call("CONFIG", "SET", "maxmemory", 0)
        self.polls += 1
        return {"can_spread": 1, "spreading": int(self.polls == 1)}


def test_a_batch_without_memory_waits_only_for_a_cluster_that_spreads(tmp_path: Path) -> None:
    ticks: list[int] = []
    with running_redis_port(tmp_path) as port:
        with Client([Endpoint("127.0.0.1", port)]) as client:
            client.call("CONFIG", "SET", "maxmemory", 1)
            with pytest.raises(ServerError, match="OOM"):
                ExactWriter(client).write([(0, [b"INCR", b"n"])])
        with Crowded([Endpoint("127.0.0.1", port)]) as client:
            assert ExactWriter(client, lambda: ticks.append(1)).write([(0, [b"INCR", b"n"])]) == []
        assert (contents(port)[0, b"n"], ticks) == ((b"1", -1), [1])
