"""Defaults for the limits that a value has to pass on its way from a client to the replicas."""

from collections.abc import Mapping
from typing import Any, Final

from rafter_kv.data.state.string_limit import STRING_BYTES_DEFAULT

_VALUE: Final = "client.value_bytes_max"
_PATH: Final = (
    (_VALUE, 1, 8 << 20),
    ("client.query_buffer_bytes_max", 2, 32 << 20),
    ("peer.frame_bytes_max", 3, 64 << 20),
    ("peer.pending_bytes_max", 4, 128 << 20),
    ("peer.node_bytes_max", 8, 256 << 20),
)
"""Each setting, its default as a multiple of the largest value, and its smallest default."""


def default_sizes(values: Mapping[str, Any]) -> dict[str, int]:
    """Return the limits that are not set: they follow a larger value, and a smaller later limit."""
    value_bytes = max(values.get(_VALUE, 0), STRING_BYTES_DEFAULT)
    found: dict[str, int] = {}
    for key, factor, least_bytes in reversed(_PATH):
        if key in values:
            value_bytes = min(value_bytes, values[key] // factor)
        else:
            found[key] = max(least_bytes, factor * value_bytes)
    return found
