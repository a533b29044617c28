"""Remote clients need a password, a certificate or `insecure`.

The test's transports only claim their addresses, so nothing listens outside loopback.
"""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, cast

import pytest

from rafter_kv.server.connection.connection import RespConnection
from rafterd.config.schema import ClientSection
from tests.daemon.shard_kit import RunningServices, make_config

REMOTE = ("192.0.2.7", 50000)
LOCAL = ("127.0.0.1", 50000)


class Client(asyncio.Transport):
    def __init__(self, running: RunningServices, peer: object, *, is_sentinel: bool = False):
        super().__init__({"peername": peer, "sockname": ("192.0.2.1", 7379) if peer else "/socket"})
        self._running, self._output = running, b""
        services = running.services
        self._protocol = cast(
            "asyncio.Protocol",
            services._sentinel.port.connect() if is_sentinel else RespConnection(services.front),
        )
        self._protocol.connection_made(self)

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self._output += data

    def set_write_buffer_limits(self, *_: Any, **__: Any) -> None: ...
    def pause_reading(self) -> None: ...
    def resume_reading(self) -> None: ...
    def close(self) -> None: ...

    def get_write_buffer_size(self) -> int:
        return 0

    def is_closing(self) -> bool:
        return False

    async def ask(self, line: str) -> str:
        """Return the first word of the reply."""
        self._output = b""
        self._protocol.data_received(line.encode() + b"\r\n")
        return str((await self._running.tick_until(lambda: self._output)).split()[0].decode())


def run(path: Path, scenario: Callable[[RunningServices], Awaitable[None]], **given: Any) -> None:
    async def main() -> None:
        async with RunningServices(make_config(path, groups=1, **given)) as running:
            await running.lead()
            await scenario(running)

    asyncio.run(main())


def test_without_a_password_only_local_clients_are_served(tmp_path: Path) -> None:
    async def scenario(running: RunningServices) -> None:
        for peer in (LOCAL, ("::1", 1, 0, 0), ("::ffff:127.0.0.1", 1, 0, 0), ""):
            assert await Client(running, peer).ask("PING") == "+PONG"
        for peer in (REMOTE, ("::1:1", 1, 0, 0), ("::ffff:192.0.2.7", 1, 0, 0)):
            client = Client(running, peer)
            assert await client.ask("RESET") == "+RESET"
            for line in ("AUTH x", "AUTH default x", "HELLO 3 AUTH default x", "HELLO 3", "GET a"):
                assert await client.ask(line) == "-DENIED", line
            assert await Client(running, peer).ask("FLUSHALL") == "-DENIED"
            assert await Client(running, peer, is_sentinel=True).ask("ROLE") == "-DENIED"

    run(tmp_path, scenario)


@pytest.mark.slow
@pytest.mark.parametrize("removal", ['CONFIG SET requirepass ""', "ACL SETUSER default nopass"])
def test_a_removed_password_admits_nobody_who_did_not_know_it(tmp_path: Path, removal: str) -> None:
    async def scenario(running: RunningServices) -> None:
        admin, waiting = Client(running, REMOTE), Client(running, REMOTE)
        assert await waiting.ask("GET a") == "-NOAUTH"
        assert await Client(running, REMOTE, is_sentinel=True).ask("ROLE") == "*2"
        for line in ("AUTH x", "ACL SETUSER app on >y +@all", "ACL SETUSER any on nopass", removal):
            assert await admin.ask(line) == "+OK"
        assert await admin.ask("PING") == "+PONG"
        assert await Client(running, REMOTE, is_sentinel=True).ask("ROLE") == "-DENIED"
        for client in (waiting, Client(running, REMOTE)):
            for line in ("AUTH default x", "AUTH any x", "GET a"):
                assert await client.ask(line) == "-DENIED"
            assert [await client.ask(line) for line in ("AUTH app y", "PING")] == ["+OK", "+PONG"]

    run(tmp_path, scenario, client__requirepass="x")


def test_insecure_admits_remote_clients(tmp_path: Path) -> None:
    async def scenario(running: RunningServices) -> None:
        assert await Client(running, REMOTE).ask("PING") == "+PONG"
        assert await Client(running, REMOTE, is_sentinel=True).ask("ROLE") == "*2"

    run(tmp_path, scenario, client__insecure="true")


def test_the_password_of_the_sentinel_port_admits_remote_clients_only_there(tmp_path: Path) -> None:
    async def scenario(running: RunningServices) -> None:
        assert await Client(running, REMOTE, is_sentinel=True).ask("AUTH s") == "+OK"
        assert await Client(running, REMOTE).ask("AUTH s") == "-DENIED"

    run(tmp_path, scenario, client__sentinel_requirepass="s")


def test_only_the_certificates_of_clients_count_as_protection() -> None:
    assert ClientSection(tls_certificate="a", tls_key="b").is_protected
    assert ClientSection(plaintext=True).is_protected
    assert not ClientSection(tls_certificate="a", tls_key="b", tls_ca="c").is_protected
