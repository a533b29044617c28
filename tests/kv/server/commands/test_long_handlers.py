from unittest.mock import Mock

from rafter_kv.server.commands.long_handlers import replicated_settings
from tests.kv.fake_front_end import serving
from tests.support.raw_client import RawClient


def test_changes_stay_on_the_node_until_the_cluster_replicates_them() -> None:
    connection = Mock()
    cluster = connection.front_end.clients.user_list.cluster
    assert replicated_settings(connection) is cluster
    connection.front_end.clients.user_list.cluster.is_replicated = False
    assert replicated_settings(connection) is None


def test_a_change_within_a_transaction_does_not_end_a_later_wait() -> None:
    with serving() as server, RawClient(server.port) as client:
        cluster = server.front_end.clients.user_list.cluster = Mock()
        cluster.change = lambda _edit, _values, finish: server.loop.call_later(0.01, finish, "+OK")
        client.send(b"MULTI\r\nCONFIG SET hz 10\r\nEXEC\r\nBLPOP key 0.05\r\nPING\r\n")
        expected = b"+OK\r\n+QUEUED\r\n*1\r\n+OK\r\n*-1\r\n+PONG\r\n"
        assert client.exactly(len(expected)) == expected
