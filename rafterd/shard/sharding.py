"""Builds the services of a shard that measure load and choose migrations."""

from collections.abc import Callable
from functools import partial

from rafter_kv.server.front_end.front_end import FrontEnd
from rafterd.boot import ShardBoot
from rafterd.kv_service.kv_host import KvHost
from rafterd.mailboxes import Load
from rafterd.multiraft.engine.environment import Environment
from rafterd.split_policy.advisor import Advisor
from rafterd.split_policy.meter import Meter
from rafterd.split_policy.survey import Survey
from rafterd.split_policy.trends import SPLIT_ROUNDS
from rafterd.split_policy.write_pace import PaceControl, WritePauses


class ShardSharding:
    """Every shard takes part in the `survey`. Only shard 0 of a node consults its `advisor`."""

    def __init__(
        self,
        boot: ShardBoot,
        host: KvHost,
        front_end: FrontEnd,
        environment: Environment,
        now_seconds: Callable[[], float],
    ) -> None:
        config = self._config = boot.config
        self._registry = host.registry
        meter = self._meter = Meter(
            config=config,
            shard=boot.shard,
            shared=boot.shared,
            environment=environment,
            statistics=front_end.clients.statistics,
            replicas=host.engine.replicas,
            table=lambda: front_end.table,
            load=Load if boot.mailboxes is None else partial(boot.mailboxes.load, boot.shard),
        )
        self.survey = Survey(
            place=(config.node.id, boot.shard),
            meter=meter,
            shared=boot.shared,
            links=host.exchanger,
            shards=self._shards,
            schedule=host.engine.schedule,
            now_seconds=now_seconds,
            period_seconds=config.sharding.split_seconds / SPLIT_ROUNDS,
        )
        self.advisor = Advisor(config.sharding, self.survey, now_seconds)
        pauses = WritePauses(front_end.clients.pause, host.engine.call_later, now_seconds)
        self.survey.handlers = {**self.survey.handlers, **pauses.handlers}
        self.pace = PaceControl(self.survey.broadcast, now_seconds)

    def decisions(self) -> list[str]:
        """Return why the last automatic move was made, and why a later one was declined."""
        history = self._meter.history
        return [text for text in (history.moved, history.declined) if text]

    def _shards(self) -> dict[int, int]:
        registry, own = self._registry, self._config.node
        known = {node: count for node in registry.nodes() if (count := registry.shard_count(node))}
        return known | {own.id: own.shards}
