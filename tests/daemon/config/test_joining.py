"""Valid and damaged join tokens."""

from __future__ import annotations

import pytest

from rafterd.config.joining import JoinToken, read_token
from rafterd.config.loading import ConfigError, load_config
from rafterd.config.schema import Config

TOKEN = JoinToken(4, "10.0.0.4:17379", 2**64 - 1, "shop", 24, 2, (1, 2, 3))
JOIN = "1@10.0.0.1:17379,2@10.0.0.2:17379"


def load(**settings: str) -> Config:
    overrides = {"peer.listen": "10.0.0.4:17379", "peer.insecure": "true"} | {
        key.replace("__", "."): value for key, value in settings.items()
    }
    return load_config(overrides=overrides).config


def test_a_token_round_trips() -> None:
    assert read_token(TOKEN.text()) == TOKEN


@pytest.mark.parametrize(
    "text", [TOKEN.text()[:-1], TOKEN.text()[1:], "x" + TOKEN.text()[1:], "ä", "AAAA", "=" * 9]
)
def test_a_mistyped_token_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match=r"invalid or missing characters|missing or mistyped"):
        read_token(text)


def test_a_token_completes_the_configuration_of_a_node_that_joins() -> None:
    config = load(cluster__join=JOIN, cluster__token=TOKEN.text())
    assert (config.node.id, config.cluster.name, config.cluster.groups) == (4, "shop", 24)
    assert {node: str(address) for node, address in config.nodes.items()} == {
        1: "10.0.0.1:17379", 2: "10.0.0.2:17379", 4: "10.0.0.4:17379",
    }  # fmt: skip
    assert config.founders == (1, 2, 3)
    assert config.members(1) == (2, 3)
    assert config.cluster_id == 2**64 - 1
    assert str(config.peer_address) == "10.0.0.4:17379"


@pytest.mark.parametrize(
    ("settings", "complaint"),
    [
        (
            {"cluster__join": JOIN},
            "cluster.token: found '' ; allowed: a join token from `rafter-cli node add`",
        ),
        ({"cluster__token": "nonsense"}, "a part of it is missing or mistyped"),
        ({"cluster__token": TOKEN.text()}, "cluster.join: found []"),
        (
            {"cluster__token": TOKEN.text(), "cluster__join": JOIN, "node__id": "3"},
            "node.id: found 3; allowed: 4, as in cluster.token",
        ),
        (
            {"cluster__token": TOKEN.text(), "cluster__join": "10.0.0.1:17379"},
            "the node id is missing",
        ),
    ],
)
def test_settings_that_contradict_the_token_are_reported(
    settings: dict[str, str], complaint: str
) -> None:
    with pytest.raises(ConfigError) as caught:
        load(**settings)
    assert complaint.replace("'' ;", '"";') in str(caught.value).replace("''", '""')
