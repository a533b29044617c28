from contextlib import closing
from pathlib import Path

import pytest

from rafter_kv.data.rdb.file_reader import RdbFile
from rafter_kv.tools.importing.replica_link import ReplicaLink
from tests.kv.data.rdb.contents import play
from tests.kv.data.rdb.redis_values import ask
from tests.kv.tools.importing.imports import AT_ONCE, client_of
from tests.support.redis_server import running_redis
from tests.support.tools import need_tool
from tests.support.waiting import wait_for


@pytest.mark.parametrize(("server", "diskless"), [("redis-server", "no"), ("valkey-server", "yes")])
def test_a_broken_link_continues_at_its_offset(server: str, diskless: str, tmp_path: Path) -> None:
    with running_redis(
        tmp_path, *AT_ONCE, "--repl-diskless-sync", diskless, program=need_tool(server)
    ) as redis:
        play(redis, "HSETEX h EX 999 FIELDS 1 a b")
        with closing(ReplicaLink(client_of(redis.port).open_connection)) as link:
            history = wait_for(lambda: link.history, "the file has arrived")
            assert history is not None
            history.dump.seek(0)
            assert [entry.key for entry in RdbFile(history.dump).entries()] == [b"h"]
            play(redis, "INCR a; CLIENT KILL TYPE replica; INCR b")
            wait_for(
                lambda: b"master_repl_offset:%d\r" % history.received in ask(redis, "INFO"),
                "all has arrived",
            )
            commands = [*iter(history.next_command, None)]
            assert [each[1] for each in commands if each[0] == b"INCR"] == [b"a", b"b"]
            assert link.history is history
