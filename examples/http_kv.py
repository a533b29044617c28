"""A key-value store over HTTP, in a Starlette program with a node inside: `python http_kv.py`.

pip install starlette uvicorn
curl -X PUT -d hello http://127.0.0.1:8081/greeting
curl http://127.0.0.1:8082/greeting
"""

import asyncio
import contextlib
import json
import sys
from pathlib import Path

import uvicorn
from starlette.applications import Starlette
from starlette.responses import Response
from starlette.routing import Route

from rafterd import Node, NodeConfig, NotExecuted, OutcomeUnknown

PEERS = {1: "127.0.0.1:22853", 2: "127.0.0.1:22863", 3: "127.0.0.1:22873"}


class Values:
    """A dictionary. A command is the JSON of a key and its value; None removes it."""

    def __init__(self):
        self.values = {}

    def apply(self, commands):
        for key, value in map(json.loads, commands):
            if value is None:
                self.values.pop(key, None)
            else:
                self.values[key] = value
        return [None] * len(commands)

    def query(self, key):
        return self.values.get(key)

    def snapshot(self):
        yield json.dumps(self.values).encode()

    def restore(self, chunks):
        self.values = json.loads(b"".join(chunks))


def make_app(me):
    @contextlib.asynccontextmanager
    async def lifespan(app):
        config = NodeConfig(node_id=me, peers=PEERS, data=Path(f"data/http-{me}"))
        async with Node(config) as node:
            app.state.group = await node.create_group(1, Values, wait=False)
            yield

    async def handle(request):
        key, group = request.path_params["key"], request.app.state.group
        try:
            if request.method == "GET":
                value = await group.read(key)
                return Response(value) if value is not None else Response(status_code=404)
            value = (await request.body()).decode() if request.method == "PUT" else None
            await group.propose(json.dumps([key, value]).encode())
            return Response(status_code=204)
        except NotExecuted as error:
            return Response(f"{error}: try again\n", 503)
        except OutcomeUnknown as error:
            return Response(f"{error}\n", 504)

    routes = [Route("/{key:path}", handle, methods=["GET", "PUT", "DELETE"])]
    return Starlette(routes=routes, lifespan=lifespan)


async def run(me):
    config = uvicorn.Config(make_app(me), port=8080 + me, log_level="warning")
    await uvicorn.Server(config).serve()


async def main(nodes):
    await asyncio.gather(*(run(node) for node in nodes))


if __name__ == "__main__":
    asyncio.run(main([int(node) for node in sys.argv[1:]] or PEERS))
