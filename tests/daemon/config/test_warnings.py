import inspect
from pathlib import Path

import pytest
import redis

from rafterd.config.loading import load_config
from rafterd.config.warnings import (
    CLIENT_TIMEOUT_SECONDS,
    config_warnings,
    founding_warnings,
    password_warnings,
)

OPEN = {"client.listen": "0.0.0.0:7379", "client.announce_host": "here", "client.insecure": "true"}
TLS = {"client.tls_certificate": "a", "client.tls_key": "b"}


def warnings_with(settings: dict[str, str]) -> list[str]:
    return config_warnings(load_config(overrides=settings).config)


@pytest.mark.parametrize("settings", [OPEN, OPEN | TLS])
def test_an_unprotected_port_causes_a_warning(settings: dict[str, str]) -> None:
    (warning,) = warnings_with(settings)
    assert warning.startswith(
        "client.listen is 0.0.0.0:7379: anyone who reaches this port can read and"
    )


def test_a_port_in_protected_mode_causes_a_warning() -> None:
    (warning,) = warnings_with(OPEN | TLS | {"client.insecure": "false"})
    assert "remote clients are refused while the cluster has no password" in warning


@pytest.mark.parametrize(
    "settings",
    [
        {},
        OPEN | {"client.requirepass": "x"},
        OPEN | {"client.requirepass_file": "x"},
        OPEN | TLS | {"client.tls_ca": "c"},
    ],
)
def test_loopback_a_password_and_certificates_of_clients_are_enough(
    settings: dict[str, str],
) -> None:
    assert warnings_with(settings) == []


def test_a_password_does_not_guard_the_ports_of_peers() -> None:
    peers = {"peer.listen": "0.0.0.0:17379", "peer.insecure": "true"}
    (warning,) = warnings_with(peers | {"client.requirepass": "x"})
    assert warning.startswith("peer.listen is 0.0.0.0:17379: anyone who reaches this port needs no")
    assert warnings_with(peers) == []


def test_a_password_in_a_world_readable_file_causes_a_warning(tmp_path: Path) -> None:
    path = tmp_path / "node.toml"
    for text, mode, count in (("x", 0o644, 1), ("x", 0o640, 0), ("", 0o644, 0)):
        path.write_text(f'[client]\nrequirepass = "{text}"\n')
        path.chmod(mode)
        assert len(password_warnings(load_config(path).config, path)) == count


def warnings_after(seconds: float) -> list[str]:
    overrides = {"client.request_timeout_seconds": str(seconds)}
    return config_warnings(load_config(overrides=overrides).config)


@pytest.mark.parametrize(
    ("nodes", "shards", "groups", "count"),
    [(8, 32, 256, 1), (4, 4, 16, 1), (8, 32, 32, 0), (7, 32, 256, 0), (3, 3, 9, 0)],
)
def test_initial_groups_that_crowd_a_part_of_the_shards_are_reported(
    tmp_path: Path, nodes: int, shards: int, groups: int, count: int
) -> None:
    initial = [f"{node}@127.0.0.1:{9000 + 100 * node}" for node in range(1, nodes + 1)]
    path = tmp_path / "rafterd.toml"
    path.write_text(
        f"node = {{id = 1, shards = {shards}}}\npeer.listen = '127.0.0.1:9100'\n"
        f"cluster = {{groups = {groups}, initial = {initial}}}"
    )
    config = load_config(path).config
    used = {group % shards for group in range(1, groups + 1) if 1 in config.members(group)}
    assert [f"only {len(used)} of" in each for each in founding_warnings(config)] == [True] * count


def test_defaults_need_no_warning() -> None:
    assert config_warnings(load_config().config) == []


def test_a_timeout_above_that_of_clients_causes_a_warning() -> None:
    assert warnings_after(4.9) == []
    assert [text.partition(":")[0] for text in warnings_after(5)] == [
        "client.request_timeout_seconds is 5"
    ]


def test_the_server_answers_clearly_before_redis_py_gives_up() -> None:
    patience = inspect.signature(redis.Redis).parameters["socket_timeout"].default
    assert patience is None or patience >= CLIENT_TIMEOUT_SECONDS
    assert load_config().config.client.request_timeout_seconds <= CLIENT_TIMEOUT_SECONDS - 1
