"""See also tests/differential/test_redis_8.py."""

from pathlib import Path

from rafter_kv.data.machine.wall_times import in_group_time
from tests.kv.data.rdb.redis_values import ask
from tests.kv.server.transactions.kit import connected
from tests.support.redis_server import running_redis
from tests.support.tools import need_tool

LEVEL_3 = ["MSETEX 1 a 1", "XDELEX s IDS 1 1", "XACKDEL s g IDS 1 1"]


def test_only_the_deadline_is_shifted_to_the_time_of_the_group() -> None:
    shifted = in_group_time(b"MSETEX 1 PXAT 5 NX PXAT 5".split(), 2)
    assert shifted == b"MSETEX 1 PXAT 5 NX PXAT 7".split()


def test_every_key_and_no_value_needs_write_permission() -> None:
    with connected() as client:
        client.pipeline("ACL SETUSER u on nopass %W~a %W~b +msetex", "AUTH u x")
        assert client.run("MSETEX 2 a c b c EX 9") == 1
        assert client.run("MSETEX 2 a a c a").startswith("-NOPERM")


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
