from typing import Any

from rafter_kv.server.commands.persistence import BEGIN_SAVE
from tests.kv.fake_front_end import FakeFrontEnd, serving
from tests.support.raw_client import RawClient


def test_each_save_asks_the_shards_for_snapshots() -> None:
    front_end = FakeFrontEnd()
    asked: list[Any] = []
    front_end.clients.watch.answers[BEGIN_SAVE] = asked.append
    with serving(front_end) as server, RawClient(server.port) as client:
        assert client.command(b"SAVE") == b"+OK\r\n"
        assert client.command(b"BGSAVE", b"schedule") == b"+Background saving started\r\n"
        assert client.command(b"BGSAVE", b"x") == b"-ERR syntax error\r\n"
        assert b"there is no dump.rdb to copy" in client.command(b"BGREWRITEAOF")
    assert len(asked) == 2
