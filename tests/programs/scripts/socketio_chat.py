"""A chat on python-socketio, whose servers find each other through Redis.

`socketio_chat.py PORT...` starts a server on each port, for each URL in REDIS_URL, and a browser at
each. For every line of input the first browser says it, and the lines that all have heard are
printed, in the order of the ports.
"""

import asyncio
import os
import sys
from typing import Any

import socketio
import uvicorn

HEARD_SECONDS_MAX = 30
PROBE_SECONDS = 0.05


def chat_server(url: str, port: int) -> uvicorn.Server:
    """Return a server that repeats what one browser says to those of all servers."""
    server = socketio.AsyncServer(async_mode="asgi", client_manager=socketio.AsyncRedisManager(url))

    @server.event
    async def say(_browser: str, text: str) -> None:
        await server.emit("said", text)

    @server.event
    async def probe(_browser: str) -> None:
        await server.emit("probed")

    application = socketio.ASGIApp(server)
    return uvicorn.Server(uvicorn.Config(application, port=port, log_level="warning"))


async def browser(port: int) -> tuple[Any, asyncio.Queue[str]]:
    """Return a browser that is connected, and what it will hear."""
    client = socketio.AsyncClient()
    heard: asyncio.Queue[str] = asyncio.Queue()
    client.on("said", heard.put)
    await client.connect(f"http://127.0.0.1:{port}", retry=True)
    return client, heard


async def wait_until_subscribed(clients: list[Any]) -> None:
    """Probe until every browser hears the first one.

    A server subscribes in the background once it has a browser, and misses earlier messages.
    """
    reached = [asyncio.Event() for _ in clients]
    for client, event in zip(clients, reached, strict=True):
        client.on("probed", event.set)
    while not all(event.is_set() for event in reached):
        await clients[0].emit("probe")
        await asyncio.sleep(PROBE_SECONDS)


async def chat(urls: list[str], ports: list[int]) -> None:
    """Run until the input ends."""
    servers = [chat_server(url, port) for url, port in zip(urls, ports, strict=True)]
    serving = [asyncio.create_task(server.serve()) for server in servers]
    browsers = [await browser(port) for port in ports]
    clients = [client for client, _ in browsers]
    await asyncio.wait_for(wait_until_subscribed(clients), HEARD_SECONDS_MAX)
    while line := await asyncio.to_thread(sys.stdin.readline):
        await browsers[0][0].emit("say", line.strip())
        for _, heard in browsers:
            print(await asyncio.wait_for(heard.get(), HEARD_SECONDS_MAX), flush=True)  # noqa: T201
    for client in clients:
        await client.disconnect()
    for server in servers:
        server.should_exit = True
    await asyncio.gather(*serving)


if __name__ == "__main__":
    asyncio.run(chat(os.environ["REDIS_URL"].split(), [int(port) for port in sys.argv[1:]]))
