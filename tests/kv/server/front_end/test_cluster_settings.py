from unittest.mock import Mock

from rafter_kv.server.commands.long_handlers import replicated_settings


def test_changes_stay_on_the_node_until_the_cluster_replicates_them() -> None:
    connection = Mock()
    cluster = connection.front_end.clients.user_list.cluster
    assert replicated_settings(connection) is cluster
    connection.front_end.clients.user_list.cluster.is_replicated = False
    assert replicated_settings(connection) is None
