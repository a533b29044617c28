"""One gateway in the simulation: its host, its shard, and the supervisor that gets it invited."""

from __future__ import annotations

import asyncio
import contextlib
import functools
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from rafterd import __version__
from rafterd.boot import ShardBoot
from rafterd.config.loading import load_config
from rafterd.config.tls import NodeTls
from rafterd.multiraft.engine.environment import Environment
from rafterd.multiraft.shared import SharedState
from rafterd.multiraft.shared_text import LocalText
from rafterd.shard.gateway.host import GatewayHost
from rafterd.shard.gateway.services import GatewayServices
from rafterd.supervisor.gateway import _DEFAULTS, _FIXED
from rafterd.supervisor.invitation import (
    ANSWER_SECONDS,
    RETRY_SECONDS,
    Invitation,
    parse_invitation,
)
from rafterd.supervisor.lookout import Lookout
from rafterd.supervisor.node_identity import identity_from_config
from rafterd.testing.loops import SimLoop
from rafterd.testing.network import Network
from rafterd.testing.world import Clock, World
from tests.nemesis.clients import Connection, LostError
from tests.sim.checks import Checks
from tests.sim.message_faults import MessageFaults
from tests.sim.nodes import RESTART_SECONDS, SimNode
from tests.sim.plans import CLIENT_PORT, Plan, host_of, with_settings
from tests.sim.shards import SimMain

GATEWAY = 101
"""The number of the first gateway among the nodes of a simulation. It is not its ID."""
SERVED = "operations through gateways"
INVITED_AGAIN = "gateways that needed a new invitation"
LOOK_SECONDS = 0.1


class SimGatewayHost(GatewayHost):
    """The real host; replies pass the faults on their way in."""

    faults: MessageFaults

    def _receive_replies(self, node: int, shard: int, items: list[Any]) -> None:
        if not self.faults.loses_reply():
            super()._receive_replies(node, shard, items)


class GatewayShard(SimMain[GatewayServices]):
    """The shard process of a gateway."""

    def _make_services(self) -> GatewayServices:
        services = GatewayServices(
            self.boot, self.loop, self._fatal, self._environment, SimGatewayHost
        )
        assert isinstance(services.host, SimGatewayHost)
        services.host.faults = self._faults
        routes_by = functools.partial(self._checks.ownership.routes_by, self.boot.config.node.id)
        services.host.rerouter.listeners.append(routes_by)
        return services


class SimGateway:
    """One gateway, whose endpoints are all `nodes`. Only a fault ends it."""

    def __init__(
        self,
        world: World,
        network: Network,
        checks: Checks,
        plan: Plan,
        number: int,
        nodes: Mapping[int, SimNode],
    ) -> None:
        self.node = number
        self.host = host_of(number)
        self.clock = Clock(world)
        self.message_faults = MessageFaults(world)
        self.shard: GatewayShard | None = None
        self.is_kept_down = False
        self._world, self._network, self._checks = world, network, checks
        self._plan, self._nodes = plan, nodes
        self._supervisor: SimLoop | None = None
        self._boot: ShardBoot | None = None
        self._remains: list[object] = []
        """What killed processes held. It is kept, so that it does not count as their garbage."""

    @property
    def is_up(self) -> bool:
        return self._supervisor is not None

    @property
    def is_serving(self) -> bool:
        return self.shard is not None and self.shard.is_serving

    @property
    def loops(self) -> Iterator[SimLoop]:
        if self._supervisor is not None:
            yield self._supervisor
        if self.shard is not None:
            yield self.shard.loop

    def start(self) -> None:
        """Begin to ask for an invitation."""
        if not (self.is_up or self.is_kept_down):
            self._world.note(f"gateway {self.node} starts")
            self._supervisor = self._make_loop()
            self._supervisor.call_soon(self._seek, self._supervisor, {})

    def _make_loop(self) -> SimLoop:
        return SimLoop(  # type: ignore[abstract]  # the rest is not used
            self._world, self._network, self.host, self.clock, self._loop_error
        )

    def _seek(self, loop: SimLoop, asking: dict[str, asyncio.Task[None]]) -> None:
        """Keep asking each endpoint, until one has given an invitation."""
        if self._boot is not None:
            return
        for host in self._endpoints():
            if host not in asking or asking[host].done():
                asking[host] = self._ask(loop, host, self._accept)
        loop.call_later(RETRY_SECONDS, self._seek, loop, asking)

    def _endpoints(self) -> list[str]:
        return sorted(node.host for node in self._nodes.values())

    def _ask(
        self, loop: SimLoop, host: str, on_invited: Callable[[Invitation], None]
    ) -> asyncio.Task[None]:
        async def ask() -> None:
            with (
                contextlib.suppress(LostError),
                contextlib.closing(await Connection.open((host, CLIENT_PORT))) as connection,
            ):
                connection.send([(b"RAFTER.NODE", b"GATEWAY", __version__.encode())])
                if isinstance(reply := await connection.receive(ANSWER_SECONDS), list):
                    on_invited(parse_invitation(reply))

        task = loop.create_task(ask())
        task.add_done_callback(asyncio.Task.result)
        return task

    def _accept(self, invitation: Invitation) -> None:
        loop = self._supervisor
        if self._boot is not None or loop is None:
            return

        def ask_endpoints(on_invited: Callable[[], None]) -> None:
            for host in self._endpoints():
                self._ask(loop, host, lambda _invitation: on_invited())

        self._boot = self._make_boot(invitation)
        self._world.after(0.0, self._start_shard, loop)
        self._supervise(loop, Lookout(self._boot.shared, ask_endpoints, loop.time))

    def _supervise(self, loop: SimLoop, lookout: Lookout) -> None:
        if lookout.needs_invitation():
            self._world.tally[INVITED_AGAIN] += 1
            self._world.after(0.0, self.restart)
        loop.call_later(LOOK_SECONDS, self._supervise, loop, lookout)

    def _make_boot(self, invitation: Invitation) -> ShardBoot:
        # The limits of a plan may be tinier than those that a configuration can have.
        settings, inherited = self._plan.settings, invitation.inherited
        config = load_config(
            overrides=_FIXED
            | invitation.identity
            | {"client.listen": f"{self.host}:{CLIENT_PORT}"},
            defaults=_DEFAULTS | {key: inherited[key] for key in inherited if key not in settings},
        ).config
        config = with_settings(config, {key: settings[key] for key in inherited if key in settings})
        incarnation = self._world.random_bits(63) + 1
        identity = identity_from_config(config)._replace(incarnation=incarnation, shards=1)
        shared = SharedState(1, config.cluster.groups, config.nodes, LocalText)
        self._world.note(f"gateway {self.node} is invited as {config.node.id}")
        return ShardBoot(config, identity, 0, shared, None, {}, NodeTls(config))  # type: ignore[arg-type]  # no supervisor to tell

    def _start_shard(self, supervisor: SimLoop | None) -> None:
        if supervisor is not self._supervisor or self._boot is None:
            return
        environment = Environment(
            wall_seconds=self.clock.wall_seconds,
            elapsed_seconds=self.clock.seconds,
            monotonic_seconds=self.clock.seconds,
            random_bits=self._world.random_bits,
            buggify=self._buggify,
            cpu_seconds=float,
        )
        self.shard = GatewayShard(
            self._world, self._boot, self._make_loop(), environment, self._checks,
            self.message_faults, lambda _shard, error: self._fatal(error),
        )  # fmt: skip
        self.shard.loop.enter(self.shard.start)

    def _buggify(self, _point: str) -> bool:
        return self._world.chance(self._plan.buggify_chance)

    def _loop_error(self, context: dict[str, Any]) -> None:
        error = context.get("exception")
        if isinstance(error, BaseException) and not isinstance(error, OSError):
            self._fatal(error)

    def _fatal(self, error: BaseException) -> None:
        self._world.violated_by(f"gateway {self.node} stops: {error!r}", error)

    def _end(self, loop: SimLoop) -> None:
        self._remains += [self.shard, loop, *loop._ready, *loop._timers]
        self._network.process_ended(loop)
        loop.kill()

    def kill_shard(self) -> None:
        """Kill the shard alone; the supervisor starts it again, with the same ID."""
        if self.shard is not None:
            self._world.note(f"the shard of gateway {self.node} is killed")
            self._end(self.shard.loop)
            self.shard.boot.shared.clear_shard(0)
            self.shard = None
            delay_seconds = self._world.between(*RESTART_SECONDS)
            self._world.after(delay_seconds, self._start_shard, self._supervisor)

    def kill(self) -> None:
        """End both processes at once."""
        self._world.note(f"gateway {self.node} is killed")
        for loop in self.loops:
            self._end(loop)
        self._supervisor = self.shard = self._boot = None

    def restart(self) -> None:
        """Start again, with another ID."""
        self.kill()
        self.start()

    def lose_power(self) -> None:
        """End the host: the nodes and the clients hear nothing."""
        self._network.host_down(self.host)
        self.kill()

    def power_up(self) -> None:
        """Let the host boot, and the gateway start."""
        self._network.host_up(self.host)
        self.start()


Entrances = Mapping[int, SimNode | SimGateway]
"""Where clients connect, by number."""


def shard_port(world: World, plan: Plan, entrance: SimNode | SimGateway) -> int:
    """Draw the port of all shards, or that of one. A gateway has only the first."""
    offset = world.draw.randint(0, plan.shards)
    return CLIENT_PORT + (offset if isinstance(entrance, SimNode) else 0)


def unfinished(gateways: Mapping[int, SimGateway], nodes: list[SimNode]) -> Iterator[str]:
    """Yield what is amiss, unless all gateways serve and each shard has exactly them as guests."""
    ids = set()
    for number, gateway in gateways.items():
        if gateway.shard is None or not gateway.is_serving:
            yield f"gateway {number} does not serve"
        else:
            ids.add(gateway.shard.boot.config.node.id)
    for shard in (shard for node in nodes for shard in node.shards.values()):
        if (guests := {*shard.services.exchanger.guests}) != ids:
            yield f"shard {shard.name} has the guests {sorted(guests)}, not {sorted(ids)}"
