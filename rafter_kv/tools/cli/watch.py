"""`rafter-cli watch`: prints the changes of keys, from a temporary change feed."""

from __future__ import annotations

import contextlib
import json
import secrets
import signal
import time
from collections.abc import Iterator
from typing import Any, Final

import click

from rafter_kv.client.client import Client
from rafter_kv.client.connection import RafterError
from rafter_kv.terminal.output import escaped, json_value
from rafter_kv.terminal.printing import complain
from rafter_kv.tools.cli.options import BYTES, Settings, pass_settings
from rafter_kv.tools.importing.exact_writer import patiently

TTL_SECONDS: Final = 30
RENEWAL_SECONDS: Final = 3.0
PAGE_ENTRIES: Final = 256
STREAM_BYTES_MAX: Final = 64 << 20


@click.command()
@click.argument("pattern", type=BYTES)
@click.option("--events", default="A", help="Event classes, as in notify-keyspace-events.")
@click.option("--keys-only", is_flag=True, help="Do not print the values of strings.")
@pass_settings
def watch(settings: Settings, pattern: bytes, events: str, keys_only: bool) -> None:
    """Print each change of the keys that match PATTERN, until interrupted.

    Lines have the event, the key and any new value, separated by tabs; with `-o json` each is an
    object. List several --endpoints to continue after a failover.
    """
    stream, is_json = f"rafter-cli-watch:{secrets.token_hex(8)}", settings.output().format == "json"
    options: list[bytes | str | int] = ["MATCH", pattern, "EVENTS", events, "TTL", TTL_SECONDS]
    options += [] if keys_only else ["VALUES"]
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with settings.client() as client, contextlib.suppress(KeyboardInterrupt):
        _create(client, stream, options)
        try:
            complain(f"Watching {escaped(pattern)}")
            for sequence, fields in _changes(client, stream, min(1, settings.timeout_seconds / 2)):
                if is_json:
                    click.echo(json.dumps(json_value({**fields, "sequence": sequence})))
                else:
                    shown = [value for name, value in fields.items() if name != "omitted"]
                    click.echo("\t".join(map(escaped, shown)))
        finally:
            client.close()  # it may be in the middle of a command
            with contextlib.suppress(RafterError):
                client.call(b"RAFTER.FEED", b"DROP", stream)


def _create(client: Client, stream: str, options: list[bytes | str | int]) -> None:
    create = b"RAFTER.FEED", b"CREATE", stream, *options
    client.call(*create, b"MAXBYTES", STREAM_BYTES_MAX, read_only=True)  # idempotent


def _changes(
    client: Client, stream: str, block_seconds: float
) -> Iterator[tuple[int, dict[str, bytes]]]:
    def call(*command: bytes | str | int) -> Any:  # noqa: ANN401 - a reply
        return patiently(lambda: client.call(*command, read_only=True))

    last_id, expected, renewed_seconds = b"0", 1, time.monotonic()
    options = b"COUNT", PAGE_ENTRIES, b"BLOCK", max(1, int(1000 * block_seconds))
    while True:
        if time.monotonic() > renewed_seconds + RENEWAL_SECONDS:
            renewed_seconds = time.monotonic()
            if not call(b"RAFTER.FEED", b"RENEW", stream):
                raise RafterError(f"the feed was dropped, or not read for {TTL_SECONDS} s")
            call(b"XTRIM", stream, b"MINID", last_id)
        reply = call(b"XREAD", *options, b"STREAMS", stream, last_id)
        for entry_id, items in reply[stream.encode()] if reply else ():
            fields = dict(zip(map(bytes.decode, items[::2]), items[1::2], strict=True))
            sequence = int(fields.pop("sequence"))
            if sequence != expected:
                complain(f"Warning: {sequence - expected:,} changes were trimmed or flushed unread")
            last_id, expected = entry_id, sequence + 1
            yield sequence, fields
