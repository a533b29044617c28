"""The settings that a gateway takes from the files of a node when it starts."""

from typing import Final

from rafterd.config.schema import SETTINGS, Config

INHERITED_KEYS: Final = (
    "client.request_timeout_seconds", "client.connections_max", "client.script_cpu_seconds",
    "client.script_total_cpu_seconds", "client.key_bytes_max", "client.value_bytes_max",
    "client.query_buffer_bytes_max", "client.output_buffer_bytes_max",
    "client.subscriber_bytes_max", "client.subscriptions_max", "client.pipeline_commands_max",
    "client.keepalive_seconds", "client.sentinel_name", "peer.frame_bytes_max",
    "peer.pending_bytes_max", "peer.node_bytes_max", "peer.handshake_seconds", "peer.tls_name",
    "raft.tick_milliseconds", "raft.batches_in_flight_max", "raft.message_bytes_max",
    "client.close_when_cut_off",
)  # fmt: skip
"""Its own configuration overrides them. The parameters of CONFIG SET follow at run time."""
NEEDS_CERTIFICATES: Final = b"needs-certificates"
"""Follows the settings in the invitation of a node that has `client.tls_ca`."""


def inherited_settings(config: Config) -> dict[str, str]:
    """Return the values as they would stand on a command line."""
    values = {key: SETTINGS[key].value(config) for key in INHERITED_KEYS}
    return {key: str(v).lower() if isinstance(v, bool) else str(v) for key, v in values.items()}
