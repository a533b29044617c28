"""Exports `write_value` for `payload`."""

from rafter_kv.data.types.registry import write_value as write_value  # noqa: PLC0414
