"""A job scheduler over HTTP. Any node takes requests, and the elected leader runs the jobs.

pip install starlette uvicorn
python scheduler.py        # or in three terminals: python scheduler.py 1, and 2, and 3
curl -X PUT -d '{"every": 2}' http://127.0.0.1:8091/jobs/report
curl http://127.0.0.1:8092/jobs
curl -X DELETE http://127.0.0.1:8093/jobs/report
"""

import asyncio
import contextlib
import sys
from dataclasses import dataclass
from pathlib import Path

import msgspec
import uvicorn
from starlette.applications import Starlette
from starlette.responses import Response
from starlette.routing import Route

from rafterd import Node, NodeConfig, NotExecuted, OutcomeUnknown
from rafterd.objects import command, now, proxy, query, replicated, timer, wake_at

PEERS = {1: "127.0.0.1:22855", 2: "127.0.0.1:22865", 3: "127.0.0.1:22875"}
HTTP_PORTS = {1: 8091, 2: 8092, 3: 8093}


@dataclass
class Job:
    every: float
    next_time: float
    runs: int = 0
    last_node: int = 0
    is_due: bool = False


class Scheduler:
    """A job stays due until a leader reports it as done, so a failover may repeat a run."""

    jobs: dict[str, Job] = {}  # noqa: RUF012 - each replica gets its own

    @command(raises=ValueError, rollback=False)
    def schedule(self, name: str, every: float) -> None:
        if not 0.1 <= every <= 1e9:
            raise ValueError("`every` must be from 0.1 to 1e9 seconds")
        self.jobs[name] = Job(every, now())
        wake_at(now())

    @command(raises=KeyError, rollback=False)
    def cancel(self, name: str) -> None:
        del self.jobs[name]

    @command
    def finish(self, name: str, run: int, node: int) -> None:
        job = self.jobs.get(name)
        if job is not None and job.is_due and job.runs + 1 == run:
            job.runs, job.last_node, job.is_due = run, node, False
            job.next_time = now() + job.every
            wake_at(job.next_time)

    @query
    def all(self) -> dict[str, Job]:
        return self.jobs

    @query
    def due(self) -> dict[str, int]:
        return {name: job.runs + 1 for name, job in self.jobs.items() if job.is_due}

    @timer
    def ring(self) -> None:
        for job in self.jobs.values():
            if job.next_time <= now():
                job.is_due = True
            else:
                wake_at(job.next_time)


async def run_jobs(group, me, term):
    scheduler, question = proxy(Scheduler, group), Scheduler.due.encode()
    while True:
        with contextlib.suppress(NotExecuted, OutcomeUnknown):
            await group.wait_for(
                question, lambda reply: reply[0] == 0 and Scheduler.due.decode(reply)
            )
            for name, run in (await scheduler.due()).items():
                # The real work goes here. Give `term` to other systems as a fencing token.
                print(f"node {me} runs {name!r} for time {run}, in term {term}", flush=True)
                await scheduler.finish(name, run, me)


def make_app(me):
    @contextlib.asynccontextmanager
    async def lifespan(app):
        config = NodeConfig(node_id=me, peers=PEERS, data=Path(f"data/scheduler-{me}"))
        async with Node(config) as node:
            group = await node.create_group(1, replicated(Scheduler), wait=False)
            app.state.scheduler = proxy(Scheduler, group)
            leading = asyncio.create_task(
                group.while_leading(lambda term: run_jobs(group, me, term))
            )
            yield
            leading.cancel()

    async def handle(request):
        scheduler, name = request.app.state.scheduler, request.path_params.get("name")
        try:
            if name is None:
                jobs = msgspec.json.encode(await scheduler.all())
                return Response(jobs, media_type="application/json")
            if request.method == "PUT":
                body = msgspec.json.decode(await request.body(), type=dict)
                await scheduler.schedule(name, body.get("every"))
            else:
                await scheduler.cancel(name)
            return Response(status_code=204)
        except (ValueError, msgspec.DecodeError) as error:
            return Response(f"{error}\n", 400)
        except KeyError:
            return Response("no such job\n", 404)
        except NotExecuted as error:
            return Response(f"{error}: try again\n", 503)
        except OutcomeUnknown as error:
            return Response(f"{error}\n", 504)

    routes = [Route("/jobs", handle), Route("/jobs/{name}", handle, methods=["PUT", "DELETE"])]
    return Starlette(routes=routes, lifespan=lifespan)


async def main(nodes):
    configs = [
        uvicorn.Config(make_app(me), port=HTTP_PORTS[me], log_level="warning") for me in nodes
    ]
    await asyncio.gather(*(uvicorn.Server(config).serve() for config in configs))


if __name__ == "__main__":
    asyncio.run(main([int(node) for node in sys.argv[1:]] or PEERS))
