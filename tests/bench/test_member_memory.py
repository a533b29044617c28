from contextlib import closing
from pathlib import Path

from bench.costs.matrix import Server
from bench.member_memory import commands, rafter_bytes, valkey_bytes
from tests.support.redis_server import running_redis_port
from tests.support.tools import need_tool

CELLS = [
    ("hash", 450, 12), ("hash", 800, 12), ("hash with TTLs", 100, 12), ("list", 1500, 12),
    ("set", 800, 12), ("sorted set", 400, 12), ("sorted set", 1500, 12), ("sorted set", 3000, 200),
    ("set", 310, 0), ("list", 1500, 0), ("sorted set", 64, 0),
]  # fmt: skip


def test_medium_collections_take_at_most_one_and_a_half_times_the_memory_of_valkey(
    tmp_path: Path,
) -> None:
    with (
        running_redis_port(tmp_path, program=need_tool("valkey-server")) as port,
        closing(Server(port, [])) as valkey,
    ):
        for kind, size, length in CELLS:
            filling = [*commands(kind, size, length)]
            ratio = rafter_bytes(filling) / valkey_bytes(valkey, filling, size)
            assert 0.3 < ratio <= 1.5, (kind, size, length)


def test_a_sorted_set_of_some_hundred_members_holds_each_only_once() -> None:
    assert rafter_bytes([*commands("sorted set", 300, 12)]) < 300 * 26
