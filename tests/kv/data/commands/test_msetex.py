"""See also tests/differential/test_redis_8.py."""

from pathlib import Path

import pytest

from rafter_core.features import FEATURE_LEVEL
from rafter_kv.data.machine.wall_times import in_group_time
from tests.kv.data.rdb.redis_values import ask
from tests.kv.server.transactions.kit import connected, script
from tests.support.redis_server import running_redis
from tests.support.tools import need_tool

LEVEL_3 = ["MSETEX 1 a 1", "XDELEX s IDS 1 1", "XACKDEL s g IDS 1 1"]


def test_only_the_deadline_is_shifted_to_the_time_of_the_group() -> None:
    shifted = in_group_time(b"MSETEX 1 PXAT 5 NX PXAT 5".split(), 2, FEATURE_LEVEL)
    assert shifted == b"MSETEX 1 PXAT 5 NX PXAT 7".split()


def test_every_key_and_no_value_needs_write_permission() -> None:
    with connected() as client:
        client.pipeline("ACL SETUSER u on nopass %W~a %W~b +msetex", "AUTH u x")
        assert client.run("MSETEX 2 a c b c EX 9") == 1
        assert client.run("MSETEX 2 a a c a").startswith("-NOPERM")


@pytest.mark.parametrize("line", LEVEL_3)
def test_older_nodes_get_neither_a_new_command_nor_an_acl_rule_for_it(line: str) -> None:
    with connected() as client:
        client.front.feature_level, client.front.older_nodes = 2, [2]
        name = line.split(maxsplit=1)[0]
        for refused in (line, f"ACL SETUSER u -{name}", f"ACL SETUSER u (+{name} ~*)"):
            assert "needs feature level 3" in client.run(refused)
        assert client.multi(line).startswith("-EXECABORT")
        called = client.run(script("return redis.call(unpack(ARGV))", "", *line.encode().split()))
        assert "needs feature level 3" in called
        assert client.multi("HSETEX h FIELDS 1 f v", "ACL SETUSER u +hsetex") == [1, "+OK"]


def test_the_new_commands_are_declared_as_in_redis_8(tmp_path: Path) -> None:
    with (
        running_redis(tmp_path, program=need_tool("redis-server")) as redis,
        connected() as client,
    ):
        for name in (line.split()[0] for line in LEVEL_3):
            assert (
                client.run(f"COMMAND INFO {name}")[0][:8]
                == ask(redis, "COMMAND", "INFO", name)[0][:8]
            )
