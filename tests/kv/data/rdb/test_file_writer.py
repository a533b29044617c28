from pathlib import Path

import pytest

from rafter_core.slices import finish
from rafter_kv.data.rdb.file_reader import Entry
from rafter_kv.data.rdb.file_writer import RdbWriter
from rafter_kv.data.rdb.payload import load_incrementally
from tests.kv.data.rdb import redis_values
from tests.kv.data.rdb.contents import LATER, LIBRARY, contents, play
from tests.kv.data.rdb.redis_values import ask
from tests.support.redis_server import running_redis
from tests.support.tools import CURRENT_SERVERS, need_tool


@pytest.mark.parametrize("part_bytes", [1, 1 << 20])
@pytest.mark.parametrize("server", CURRENT_SERVERS)
def test_a_server_loads_the_file_with_equal_content(
    server: str, part_bytes: int, tmp_path: Path
) -> None:
    with running_redis(tmp_path, program=need_tool(server)) as source:
        with (tmp_path / "dump.rdb").open("wb") as file:
            writer = RdbWriter(file.write, for_valkey=server == "valkey-server")
            writer.add_library(LIBRARY.encode())
            for database in (9, 0):
                play(source, f"SELECT {database}; HSET h a 1 b 2; HPEXPIREAT h {LATER} FIELDS 1 b")
                redis_values.make_values(source, "")
                for key in redis_values.keys(source):
                    ask(source, "PEXPIREAT", key, LATER + 1)
                    parts = finish(load_incrementally(ask(source, "DUMP", key), part_bytes))
                    writer.add(Entry(database, key, LATER + 1, next(parts), parts))
            writer.finish()
        with running_redis(tmp_path, program=need_tool(server)) as loaded:
            assert contents(loaded.port) == contents(source.port)
            assert ask(loaded, "HPEXPIRETIME", "h", "FIELDS", 2, "a", "b") == [-1, LATER]
            assert ask(loaded, "FCALL", "moved", 0) == 7
