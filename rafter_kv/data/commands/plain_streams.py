"""Exports the parts of a stream for DUMP."""

from rafter_kv.data.types.streams import plain_parts_of_stream as plain_parts_of_stream  # noqa: PLC0414
