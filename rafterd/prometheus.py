"""A Prometheus collector for library nodes. It needs the package prometheus-client."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Final

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from rafterd.library.api.blocking import BlockingNode
from rafterd.library.api.errors import GroupError
from rafterd.library.api.node import Node
from rafterd.library.api.status import GroupStatus, is_held, trouble_of

PREFIX: Final = "rafter_library_"
TIMEOUT_SECONDS: Final = 5.0
_BY_GROUP: Final[dict[str, tuple[str, Callable[[GroupStatus], float]]]] = {
    "is_leader": ("1 if this node leads the group.", lambda of: of.role == "leader"),
    "has_leader": ("1 if this node knows a leader.", lambda of: of.leader is not None),
    "failed": ("1 if the replica is out of service.", lambda of: bool(of.failure)),
    "warning": ("1 if the group's status has a warning.", lambda of: bool(trouble_of(of))),
    "upgrade_held": ("1 until all members are restarted without hold_upgrade.", is_held),
    "term": ("The Raft term.", lambda of: of.term),
    "commit_index": ("The last committed entry.", lambda of: of.commit_index),
    "applied_index": ("The last applied entry.", lambda of: of.applied_index),
    "lag_entries": (
        "On the leader: entries that the slowest member lacks.",
        lambda of: max(of.lag.values(), default=0),
    ),
}


class NodeCollector(Collector):
    """Exports a `Node`, `SyncNode` or `NodeClient`: `REGISTRY.register(NodeCollector(node))`."""

    def __init__(self, node: Node | BlockingNode) -> None:
        self._node = node

    def describe(self) -> Iterable[Metric]:
        """Return nothing, so that registering does not call the node."""
        return ()

    def collect(self) -> Iterator[Metric]:
        """Yield the current values. Any thread may call it."""
        try:
            metrics, groups = self._read()
        except (GroupError, TimeoutError):
            metrics, groups = {}, []
        yield GaugeMetricFamily(f"{PREFIX}up", "1 if the node answers.", int(bool(metrics)))
        for name, value in metrics.items():
            kind = CounterMetricFamily if name.endswith("_total") else GaugeMetricFamily
            yield kind(PREFIX + name, f"{name.replace('_', ' ').capitalize()}.", value)
        for name, (text, value_of) in _BY_GROUP.items():
            family = GaugeMetricFamily(f"{PREFIX}group_{name}", text, labels=["group"])
            for status in groups:
                family.add_metric([str(status.group)], float(value_of(status)))
            yield family

    def _read(self) -> tuple[Mapping[str, float], list[GroupStatus]]:
        node = self._node

        async def on_loop() -> tuple[Mapping[str, float], list[GroupStatus]]:
            return node.metrics(), node.status()

        if isinstance(node, Node):
            try:
                node.check_loop()
            except RuntimeError:
                loop = node.runtime.loop
                return asyncio.run_coroutine_threadsafe(on_loop(), loop).result(TIMEOUT_SECONDS)
        return node.metrics(), node.status()
