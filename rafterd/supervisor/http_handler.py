"""The HTTP pages of a node: the status page, /livez, /readyz and /metrics."""

from __future__ import annotations

import json
import time
from http import HTTPStatus
from importlib.resources import files
from typing import Any

import msgspec

from rafter_kv.server.front_end.monitoring.client_statistics import CALLS, MICROSECONDS
from rafterd.config.schema import Config
from rafterd.counters import Counter, ShardingCounter
from rafterd.multiraft.shared import SharedState
from rafterd.resident_memory import node_resident_bytes
from rafterd.serving.status.counts import CountReader
from rafterd.serving.status.guest_list import shared_guests
from rafterd.supervisor.health import (
    HealthCheck,
    HealthSource,
    health_response,
    liveness_checks,
    readiness_checks,
)
from rafterd.supervisor.http_server import HttpError, HttpHandler, HttpRequest, HttpResponse
from rafterd.supervisor.metrics import Exposition, NodeCollector

STALE_SECONDS = 5.0


def make_http_handler(config: Config, shared: SharedState, source: HealthSource) -> HttpHandler:
    """Return the handler for the HTTP server of a node."""
    exposition = Exposition(NodeCollector(config, shared, source.shard_health))
    status = StatusPage(config, shared)

    def handle(request: HttpRequest) -> HttpResponse:
        if request.path == "/":
            return status.page()
        if request.path == "/status.json":
            return status.document()
        if request.path == "/metrics":
            body, content_type = exposition.render(request.headers.get("accept", ""))
            return HttpResponse(HTTPStatus.OK, body, content_type)
        if request.path == "/livez":
            return health_response("livez", liveness_checks(source.shard_health()), request)
        if request.path == "/readyz":
            checks = readiness_checks(
                source.shard_health(),
                shared,
                shared.local_groups(),
                is_stopping=source.is_stopping,
            )
            if config.cluster.pods and not shared.get(0, Counter.HAS_JOINED):
                # Once this pod is ready, an update or a drain may stop the next one.
                checks.append(HealthCheck("membership", "the node is still joining its groups"))
            return health_response("readyz", checks, request)
        raise HttpError(HTTPStatus.NOT_FOUND, "available paths: /, /livez, /readyz and /metrics")

    return handle


class StatusPage:
    """Answers from shared memory, without waiting for a shard or a quorum."""

    def __init__(self, config: Config, shared: SharedState) -> None:
        self._config = config
        self._shared = shared
        self._counts = CountReader(shared, since_reset=False)
        self._html = files("rafterd.supervisor").joinpath("status_page.html").read_bytes()
        self._packed = b""
        self._cluster: dict[str, Any] | None = None

    def page(self) -> HttpResponse:
        """Return the page, which is the same on all nodes."""
        self._shared.status.request()
        return HttpResponse(HTTPStatus.OK, self._html, "text/html; charset=utf-8")

    def document(self) -> HttpResponse:
        """Return the latest status and request the next. `cluster` is null if none is recent."""
        shared, now = self._shared, time.monotonic()
        shared.status.request()
        if (packed := shared.status.read()) and packed != self._packed:
            self._packed, self._cluster = packed, _judge(packed)
        is_recent = self._cluster is not None and now - self._cluster["time"] < STALE_SECONDS
        commands = self._counts.commands().values()
        document = {
            "name": self._config.cluster.name,
            "node": self._config.node.id,
            "removed": shared.is_removed,
            "time": now,
            "calls": sum(row[CALLS] for row in commands),
            "microseconds": sum(row[MICROSECONDS] for row in commands),
            "gateways": [*map(msgspec.structs.asdict, shared_guests(shared))],
            "memory_bytes": node_resident_bytes(shared),
            "repairs": shared.total(Counter.REPAIRS_PENDING),
            "migrations": shared.sharding_words()[ShardingCounter.COMPLETED_TOTAL],
            "cluster": self._cluster if is_recent else None,
        }
        text = json.dumps(document, default=lambda value: value.decode(errors="replace"))
        return HttpResponse(HTTPStatus.OK, text.encode(), "application/json")


def _judge(packed: bytes) -> dict[str, Any]:
    # Importing the command line client would delay the start of every node.
    from rafter_kv.client.cluster_status import parse_status
    from rafter_kv.tools.cli.diagnosis import archive_ages, diagnose
    from rafter_kv.tools.cli.quorum import survival_text

    gathered, tolerance, reply = msgspec.msgpack.decode(packed)
    status = parse_status(reply)
    return {
        "time": gathered,
        "tolerance": tolerance,
        **diagnose(status)._asdict(),
        "survival": survival_text(status),
        "nodes": status.nodes,
        "shards": status.shards,
        "groups": status.groups,
        "resharding": status.others.get("resharding"),
        "sharding_decisions": status.others.get("sharding_decisions"),
        "migration": status.others.get("migration"),
        # The text of an error is not for readers without a password.
        "resharding_failed": bool(status.others.get("resharding_error")),
        "last_backup_ms": status.others.get("last_backup_ms"),
        "archives": [*archive_ages(status)],
    }
