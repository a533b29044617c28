"""The host of a gateway: the router and its links, without groups."""

import asyncio
from collections.abc import Callable, Mapping
from typing import Final

from rafter_transport.handshake import Hello
from rafterd.boot import ShardBoot
from rafterd.kv_service.kv_routing import KvRouting
from rafterd.multiraft.engine.environment import Environment
from rafterd.multiraft.host.interfaces import LinkOwner
from rafterd.shard.gateway.gathering import GatheringWaves
from rafterd.shard.gateway.rounds import GatewayRounds

ACKNOWLEDGE_SECONDS: Final = 10
"""The period of `KvRouter.acknowledge`, which costs a log entry for each session."""


class GatewayHost(KvRouting):
    """Created and used on its loop. `members` has the initial members of each group."""

    def __init__(
        self,
        boot: ShardBoot,
        hello: Hello,
        owner: LinkOwner,
        *,
        members: Mapping[int, tuple[int, ...]],
        loop: asyncio.AbstractEventLoop,
        environment: Environment,
        on_fatal: Callable[[BaseException], None],
    ) -> None:
        super().__init__(boot.config, hello, boot.shared, boot.tls.peer, loop, environment, owner)
        self.scheduler = self.rounds = GatewayRounds(loop, self.exchanger, on_fatal)
        self._add_router(members)
        self._add_kv_routing()
        self.rounds.rerouter = self.rerouter
        self.rounds.waves = GatheringWaves(self.router, self.rounds, loop.time)
        self._seconds = 0

    def tick(self) -> None:
        """Advance the repetition of commands by one tick of raft."""
        self._tick_requests()

    def housekeep(self) -> None:
        """Also let the nodes free the results that they keep for this gateway."""
        super().housekeep()
        self._seconds += 1
        if self._seconds % ACKNOWLEDGE_SECONDS == 0:
            self.router.acknowledge()

    async def close(self) -> None:
        """Let the nodes free all results, and close the links."""
        self.router.acknowledge(is_stopping=True)
        self.exchanger.flush()
        self.rounds.close()
        await self.exchanger.close()
