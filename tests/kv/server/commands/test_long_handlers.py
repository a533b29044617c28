from unittest.mock import Mock

from tests.kv.fake_front_end import serving
from tests.support.raw_client import RawClient


def test_a_change_within_a_transaction_does_not_end_a_later_wait() -> None:
    with serving() as server, RawClient(server.port) as client:
        cluster = server.front_end.clients.cluster_settings = Mock()
        cluster.change = lambda _edit, _values, finish: server.loop.call_later(0.01, finish, "+OK")
        client.send(b"MULTI\r\nCONFIG SET hz 10\r\nEXEC\r\nBLPOP key 0.05\r\nPING\r\n")
        expected = b"+OK\r\n+QUEUED\r\n*1\r\n+OK\r\n*-1\r\n+PONG\r\n"
        assert client.exactly(len(expected)) == expected
