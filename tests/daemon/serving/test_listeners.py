"""Tests of rafterd.serving.listeners; refused clients are in test_tls.py of the cluster."""

from __future__ import annotations

import asyncio
import os
import socket
import threading
from contextlib import ExitStack
from pathlib import Path

import pytest

from rafterd.config.tls import TlsUpdate
from tests.daemon.engine_bench import run, turns
from tests.daemon.shard_kit import RunningServices, make_config
from tests.support.waiting import DEADLINE_SECONDS, until


def test_every_shard_listens_on_its_own_port_and_on_the_common_one(tmp_path: Path) -> None:
    async def main() -> None:
        config = make_config(tmp_path, groups=1)
        async with RunningServices(config) as running:
            await running.lead()
            await running.services.open_client_listeners()
            clients = [
                await asyncio.open_connection(config.client.host, port)
                for port in (config.client.port, config.client.shard_port(0))
            ]
            for reader, writer in clients:
                writer.write(b"SET k v\r\nGET k\r\n")
                assert await reader.readexactly(12) == b"+OK\r\n$1\r\nv\r\n"
            running.services.drain.begin()
            for reader, writer in clients:
                assert await reader.read() == b""
                writer.close()
                await writer.wait_closed()
            with pytest.raises(ConnectionRefusedError):
                await asyncio.open_connection(config.client.host, config.client.port)
            await until(lambda: not running.services.front.clients.connections)
            assert running.services.drain.is_drained()

    run(main())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("seconds", "options"), [(90, [1, 90, 30, 3]), (2, [1, 2, 1, 3]), (0, [0])]
)
def test_tcp_keepalive_follows_the_configuration(
    tmp_path: Path, seconds: int, options: list[int]
) -> None:
    names = (
        (socket.SOL_SOCKET, socket.SO_KEEPALIVE),
        (socket.IPPROTO_TCP, socket.TCP_KEEPIDLE),
        (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL),
        (socket.IPPROTO_TCP, socket.TCP_KEEPCNT),
    )

    async def main() -> None:
        config = make_config(tmp_path, client__keepalive_seconds=seconds)
        async with RunningServices(config) as running:
            await running.services.open_client_listeners()
            connections = running.services.front.clients.connections
            for port in (config.client.port, config.client.shard_port(0)):
                _, writer = await asyncio.open_connection(config.client.host, port)
                await until(lambda: connections)
                (accepted,) = connections.values()
                with socket.socket(fileno=os.dup(accepted.file_number)) as end:
                    found = [end.getsockopt(*name) for name in names]
                assert found[: len(options)] == options
                writer.close()
                await until(lambda: not connections)

    run(main())


def test_the_later_of_two_tls_reloads_wins(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        async with RunningServices(make_config(tmp_path)) as running:
            first, second = TlsUpdate(None, None), TlsUpdate(None, None)
            used: list[TlsUpdate] = []
            is_begun, is_released, is_over = (threading.Event() for _ in range(3))

            def read() -> TlsUpdate:
                if is_begun.is_set():
                    return second
                is_begun.set()
                is_released.wait(DEADLINE_SECONDS)
                is_over.set()
                return first

            monkeypatch.setattr(running.boot.tls, "read", read)
            monkeypatch.setattr(running.boot.tls, "use", used.append)
            running.services.reload_tls()
            await until(is_begun.is_set)
            running.services.reload_tls()
            await until(lambda: used)
            is_released.set()
            await until(is_over.is_set)
            await turns()
            assert [update is second for update in used] == [True]

    run(main())


def test_connections_that_wait_are_accepted_together(tmp_path: Path) -> None:
    async def main() -> None:
        config = make_config(tmp_path)
        async with RunningServices(config) as running:
            await running.services.open_client_listeners()
            connections = running.services.front.clients.connections
            with ExitStack() as stack:
                for _ in range(100):
                    address = config.client.host, config.client.port
                    stack.enter_context(socket.create_connection(address))
                for _ in range(10):
                    await asyncio.sleep(0)
                assert len(connections) == 100
                for accepted in connections.values():
                    with socket.socket(fileno=os.dup(accepted.file_number)) as end:
                        assert end.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)
            await until(lambda: not connections)

    run(main())


def test_a_drain_closes_the_connections_that_were_being_accepted(tmp_path: Path) -> None:
    async def main() -> None:
        config = make_config(tmp_path)
        async with RunningServices(config) as running:
            await running.services.open_client_listeners()
            clients, drain = running.services.front.clients, running.services.drain
            with ExitStack() as stack:
                for _ in range(20):
                    address = config.client.host, config.client.port
                    stack.enter_context(socket.create_connection(address))
                for _ in range(10):
                    if not clients.connections_total:
                        await asyncio.sleep(0)
                assert 0 < clients.connections_total < 20
                drain.begin()
                await until(lambda: clients.connections_total == 20)
                drain.is_drained()
                assert not any(each.state.is_open for each in clients.connections.values())

    run(main())
