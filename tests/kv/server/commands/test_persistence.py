import re
from pathlib import Path
from typing import Any

import redis

from rafter_kv.server.commands.persistence import BEGIN_SAVE
from tests.kv.fake_front_end import FakeFrontEnd, serving
from tests.support.raw_client import RawClient
from tests.support.redis_server import running_redis_port


def test_each_save_asks_the_shards_for_snapshots() -> None:
    front_end = FakeFrontEnd()
    asked: list[Any] = []
    front_end.clients.watch.answers[BEGIN_SAVE] = asked.append
    with serving(front_end) as server, RawClient(server.port) as client:
        assert client.command(b"SAVE") == b"+OK\r\n"
        assert client.command(b"BGSAVE", b"schedule") == b"+Background saving started\r\n"
        assert client.command(b"BGSAVE", b"x") == b"-ERR syntax error\r\n"
        started = b"+Background append only file rewriting started\r\n"
        assert client.command(b"BGREWRITEAOF") == started
    assert len(asked) == 3


def test_persistence_is_reported_as_by_redis_with_an_append_only_file(tmp_path: Path) -> None:
    def report(port: int) -> list[Any]:
        with redis.Redis(port=port) as client:
            fields = client.info("persistence")
            # Redis counts the rewrites that it has forked for.
            names = [name for name in fields if re.match("aof_(?!rewrites|.*_size)", name)]
            return [
                {name: fields[name] for name in names},
                {"aof_current_size", "aof_base_size"} <= fields.keys(),
                client.config_get("appendonly", "appendfsync"),
                client.config_set("appendonly", "yes", "appendfsync", "always"),
                client.bgrewriteaof(),
            ]

    front_end = FakeFrontEnd()
    front_end.clients.watch.answers[BEGIN_SAVE] = id
    settings = "--appendonly", "yes", "--appendfsync", "always"
    with running_redis_port(tmp_path, *settings) as port, serving(front_end) as server:
        assert report(server.port) == report(port)
