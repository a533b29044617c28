import pytest

from rafter_kv.terminal.variables import is_of_others, misspelt

KNOWN = ["P_CONFIG", "P_NODE__ID", "P_NODE__DATA_DIR", "P_CLIENT__LISTEN"]


def test_the_nearest_variable_is_found_however_the_words_are_joined() -> None:
    wrong = {
        "P_NODE_ID": "P_NODE__ID",
        "P_NODEID": "P_NODE__ID",
        "P_DATA_DIR": "P_NODE__DATA_DIR",
        "P_CLIENT_LISTN": "P_CLIENT__LISTEN",
        "P_CONFG": "P_CONFIG",
        "P_VERSION": None,
    }
    environment = dict.fromkeys([*wrong, *KNOWN, "PATH"], "x")
    assert dict(misspelt(environment, "P_", KNOWN)) == wrong


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("SERVICE_HOST", "10.0.0.1"),
        ("SERVICE_PORT", "7379"),
        ("SERVICE_PORT_CLIENTS", "7379"),
        ("PORT", "tcp://10.0.0.1:7379"),
        ("PORT_7379_TCP", "tcp://10.0.0.1:7379"),
        ("PORT_7379_TCP_ADDR", "10.0.0.1"),
        ("PEERS_SERVICE_HOST", "10.0.0.1"),
        ("A__B_PORT", "tcp://10.0.0.1:7379"),
        ("NAME", "/web/db"),
        ("ENV_P_NODE__ID", "1"),
    ],
)
def test_variables_set_by_kubernetes_and_docker_are_ignored(name: str, value: str) -> None:
    assert is_of_others(name, value)
    assert list(misspelt({f"P_{name}": value}, "P_", KNOWN)) == []


def test_a_port_set_by_the_user_is_not_taken_for_a_container_variable() -> None:
    assert not is_of_others("PORT", "7379")
    assert not is_of_others("CLUSTER__NAME", "/x")
