"""Limits that are not set follow those that are."""

import pytest

from rafterd.config.loading import load_config


@pytest.mark.parametrize(
    ("overrides", "mebibytes"),
    [
        ({}, [64, 128, 192]),
        ({"client.value_bytes_max": "512MiB"}, [512, 1024, 1536]),
        ({"client.query_buffer_bytes_max": "8MiB"}, [8, 8, 192]),
        ({"peer.node_bytes_max": "128MiB"}, [16, 32, 64]),
        ({"storage.segment_bytes": "8MiB"}, [64, 128, 192]),
    ],
)
def test_one_setting_is_enough(overrides: dict[str, str], mebibytes: list[int]) -> None:
    config = load_config(overrides=overrides).config
    client, frame_bytes = config.client, config.peer.frame_bytes_max
    sizes = [client.value_bytes_max, client.query_buffer_bytes_max, frame_bytes]
    assert [size >> 20 for size in sizes] == mebibytes


def test_a_configured_time_limit_for_scripts_is_not_extended() -> None:
    config = load_config(overrides={"client.script_cpu_seconds": "2"}).config
    assert config.client.script_total_cpu_seconds == 2
