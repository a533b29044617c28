"""A node and its gateways on one event loop, with real links and clients."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any, cast

import hiredis

from rafterd.boot import ShardBoot
from rafterd.config.loading import load_config
from rafterd.config.tls import NodeTls
from rafterd.counters import Counter, ShardState
from rafterd.multiraft.engine.environment import Environment
from rafterd.multiraft.shared import SharedState
from rafterd.shard.client_services import ClientServices
from rafterd.shard.gateway.services import GatewayServices
from rafterd.supervisor.invitation import parse_invitation
from rafterd.supervisor.node_identity import identity_from_config
from tests.daemon.shard_kit import RunningServices, make_config
from tests.support.ports import free_ports
from tests.support.waiting import until
from tests.transport.support import HOST


class Connection:
    """A RESP2 client. Errors are returned as texts."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self.writer = reader, writer
        self._parser = hiredis.Reader(replyError=cast("Any", str))

    def send(self, *words: str) -> None:
        self.writer.write(hiredis.pack_command(cast("Any", words)))

    async def read(self) -> Any:
        while (reply := self._parser.gets()) is False:
            if not (data := await self._reader.read(1 << 16)):
                raise EOFError
            self._parser.feed(data)
        return reply

    async def call(self, line: str, *more: str) -> Any:
        self.send(*line.split(), *more)
        return await self.read()


async def embedded_gateway(
    stack: contextlib.AsyncExitStack,
    invitation: Any,
    port: int,
    on_fatal: Callable[[BaseException], None],
    overrides: dict[str, str],
    wall_error_seconds: float = 0.0,
) -> GatewayServices:
    """Start the services of a gateway on this loop, until `stack` ends. The caller ticks them."""
    identity, inherited, _ = parse_invitation(invitation)
    own = {"node.shards": "1", "client.listen": f"{HOST}:{port}", **overrides}
    config = load_config(overrides=identity | own, defaults=inherited).config
    shared = SharedState(1, config.cluster.groups, config.nodes)
    control = stack.enter_context(socket.socket())
    identified = identity_from_config(config)._replace(incarnation=port)
    boot = ShardBoot(config, identified, 0, shared, control, {}, NodeTls(config))
    environment = Environment(
        files=cast("Any", None), wall_seconds=lambda: time.time() + wall_error_seconds
    )
    gateway = GatewayServices(boot, asyncio.get_running_loop(), on_fatal, environment)
    stack.push_async_callback(gateway.close)
    await gateway.start()
    return gateway


class Bench:
    """Ticks the node and the gateways while they are in `running`."""

    def __init__(self, node: RunningServices, stack: contextlib.AsyncExitStack) -> None:
        self.node = node
        self.admin: Connection
        self.running: list[ClientServices[Any]] = [node.services]
        self.fatal = node.fatal
        self._stack = stack

    async def tick_forever(self) -> None:
        while True:
            for services in self.running:
                services.tick()
                services.keep_time()
                services.publish()
            await asyncio.sleep(0.01)

    async def connect(self, port: int) -> Connection:
        connection = Connection(*await asyncio.open_connection(HOST, port))
        self._stack.callback(connection.writer.close)
        return connection

    async def dialling_gateway(
        self, wall_error_seconds: float = 0.0, **overrides: str
    ) -> tuple[GatewayServices, int]:
        """Return a gateway with an invitation, and its port. Any use of a file fails."""
        port, invitation = free_ports(1), await self.admin.call("RAFTER.NODE GATEWAY 1")
        own = {key.replace("__", "."): text for key, text in overrides.items()}
        gateway = await embedded_gateway(
            self._stack, invitation, port, self.fatal.append, own, wall_error_seconds
        )
        self.running.append(gateway)
        return gateway, port

    async def start_gateway(
        self, wall_error_seconds: float = 0.0, **overrides: str
    ) -> tuple[GatewayServices, int]:
        """Return a gateway that serves, and its port."""
        gateway, port = await self.dialling_gateway(wall_error_seconds, **overrides)
        await until(gateway.is_replayed)
        await gateway.open_client_listeners()
        return gateway, port

    async def gateway_client(self, wall_error_seconds: float = 0.0, **more: str) -> Connection:
        """Return a client of a new gateway."""
        return await self.connect((await self.start_gateway(wall_error_seconds, **more))[1])


@contextlib.asynccontextmanager
async def bench_of(directory: Path, **settings: Any) -> AsyncIterator[Bench]:
    """Run a node with two groups and these settings."""
    config = make_config(directory, **{"client__request_timeout_seconds": 60} | settings)
    async with RunningServices(config) as node, contextlib.AsyncExitStack() as stack:
        await node.lead()
        await node.services.open_client_listeners()
        node.shared.set_counter(0, Counter.STATE, ShardState.SERVING)
        bench = Bench(node, stack)
        ticking = asyncio.create_task(bench.tick_forever())
        try:
            await until(lambda: node.shared.feature_level)
            bench.admin = await bench.connect(config.client.port)
            if config.client.requirepass:
                assert await bench.admin.call("AUTH", config.client.requirepass) == b"OK"
            yield bench
        finally:
            ticking.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await ticking
        assert not bench.fatal
