"""CLIENT REPLY beside a real redis-server."""

from pathlib import Path

from tests.kv.fake_front_end import FakeFrontEnd, serving
from tests.support.raw_client import RawClient
from tests.support.redis_server import running_redis_cluster

READS = (
    b"CLIENT REPLY ON",
    b"CLIENT REPLY OFF",
    b"SET a 1\r\nNO-SUCH\r\nGET a",
    b"CLIENT REPLY SKIP",
    b"ECHO unheard",
    b"ECHO unheard\r\nCLIENT REPLY ON\r\nECHO heard",
    b"CLIENT REPLY SKIP",
    b"CLIENT REPLY SKIP\r\nGET a\r\nECHO heard-again",
    b"CLIENT REPLY SKIP\r\nCLIENT REPLY OFF\r\nGET a\r\nRESET\r\nGET a",
    b"CLIENT REPLY X\r\nCLIENT REPLY",
    b"QUIT",
)


def answers(port: int) -> bytes:
    with RawClient(port) as client:
        for read in READS:
            client.send(read + b"\r\n")
        return client.rest()


def test_replies_are_left_out_as_in_redis(tmp_path: Path) -> None:
    with running_redis_cluster(tmp_path) as port, serving(FakeFrontEnd(1)) as server:
        ours = answers(server.port)
        assert ours == answers(port)
        assert b"heard" in ours
        assert b"unheard" not in ours


def test_confirmations_and_messages_arrive_while_replies_are_off() -> None:
    with serving() as server, RawClient(server.port) as client, RawClient(server.port) as other:
        client.command(b"HELLO", b"3")
        client.send(b"CLIENT REPLY OFF\r\nSUBSCRIBE a\r\nPING\r\n")
        assert client.reply() == b">3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n"
        other.command(b"PUBLISH", b"a", b"news")
        assert client.reply().endswith(b"news\r\n")
        client.send(b"UNSUBSCRIBE\r\nCLIENT REPLY ON\r\nQUIT\r\n")
        assert client.rest() == b">3\r\n$11\r\nunsubscribe\r\n$1\r\na\r\n:0\r\n+OK\r\n+OK\r\n"
