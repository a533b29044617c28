"""Variables that have no effect; test_loading.py reads files and the environment."""

from rafterd.config.loading import load_config
from rafterd.config.sources import ignored_variables


def test_an_unknown_variable_is_reported_with_the_closest_match() -> None:
    environment = {"RAFTERD_NODE_ID": "3", "RAFTERD_NODE__SHARDS": "1", "RAFTERD_CONFIG": "x"}
    assert ignored_variables(environment) == [
        "the environment variable RAFTERD_NODE_ID is ignored; did you mean RAFTERD_NODE__ID?"
    ]


def test_a_misspelt_prefix_is_named_if_the_rest_is_a_key() -> None:
    environment = {"RAFTER_NODE__ID": "3", "rafterd_client__listen": "x", "RAFTER_SHOP__URL": "x"}
    assert ignored_variables(environment) == [
        "the environment variable RAFTER_NODE__ID is ignored; did you mean RAFTERD_NODE__ID?",
        (
            "the environment variable rafterd_client__listen is ignored; "
            "did you mean RAFTERD_CLIENT__LISTEN?"
        ),
    ]


def test_variables_that_kubernetes_sets_for_a_service_stop_no_node() -> None:
    environment = {"RAFTERD_PORT": "tcp://10.0.0.1:1", "RAFTERD_A__B_SERVICE_HOST": "10.0.0.1"}
    assert load_config(environment=environment).origins == {}
    assert ignored_variables(environment) == []
