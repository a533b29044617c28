"""Writes that emit the events of one command."""

import pytest

from rafter_kv.data.commands.event_scope import EVENTS, as_one_command
from tests.kv.data.machine.kit import Told
from tests.kv.fake_front_end import FakeFrontEnd, serving
from tests.support.raw_client import RawClient


@pytest.mark.parametrize(
    ("named", "emitted"), [([], [b"srem", b"del"]), ([b"rename_from"], [b"rename_from"])]
)
def test_enclosed_writes_emit_the_named_events_or_their_own_once(
    named: list[bytes], emitted: list[bytes]
) -> None:
    told = Told("KA")
    told.run("SADD k a b")
    commands = as_one_command([[b"SREM", b"k", b"a"], [b"SREM", b"k", b"b"]], named)
    messages = told.run(*(b" ".join(command).decode() for command in commands))
    assert [event for _, event in messages] == emitted


def test_only_the_server_sends_it() -> None:
    front_end = FakeFrontEnd(1)
    with serving(front_end) as server, RawClient(server.port) as client:
        assert client.command(EVENTS, b"k", b"BEGIN").startswith(b"-ERR unknown command")
        script = b"return redis.call('RAFTER.EVENTS', 'k', 'BEGIN')"
        assert client.command(b"EVAL", script, b"0").startswith(b"-ERR")
        assert client.command(b"RPUSH", b"k", *[b"x"] * 600) == b":600\r\n"
    assert any(command[0] == EVENTS for _, command, _ in front_end.submitted)
