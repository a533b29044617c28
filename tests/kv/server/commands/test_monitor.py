"""MONITOR; tests/kv/server/connection/test_shown_commands.py compares what it shows with Redis."""

from rafter_kv.server.front_end.front_end import ClientLimits
from rafter_kv.server.front_end.monitoring.command_watch import ALWAYS
from tests.kv.fake_front_end import FakeFrontEnd, serving
from tests.support.raw_client import RawClient


def test_commands_are_shown_until_the_monitor_resets_or_disconnects() -> None:
    with serving() as server:
        statistics = server.front_end.clients.statistics
        with RawClient(server.port) as one, RawClient(server.port) as two:
            for monitor in (one, two):
                assert monitor.command(b"MONITOR") == b"+OK\r\n"
            assert statistics.watched_microseconds == ALWAYS
            assert b"flags=O " in two.command(b"CLIENT", b"INFO")
            assert one.line().endswith(b'"CLIENT" "INFO"\r\n')
            assert one.command(b"RESET") == b"+RESET\r\n"
            assert b"RESET" in two.line() + two.line()
            assert one.command(b"PING") == b"+PONG\r\n"
            assert one.command(b"PING") == b"+PONG\r\n"
        while server.call(lambda: server.front_end.clients.watch.is_monitored):
            pass


def test_a_monitor_that_does_not_read_is_cut_off() -> None:
    limits = ClientLimits(subscriber_bytes_max=16384, write_buffer_bytes_max=16384)
    front_end = FakeFrontEnd(limits=limits)
    with serving(front_end) as server:
        with RawClient(server.port) as monitor, RawClient(server.port) as client:
            monitor.command(b"MONITOR")
            while not front_end.reports:
                client.command(b"ECHO", bytes(60_000))
        assert front_end.clients.subscribers_cut_total == 1
