"""The HTTP pages of a node: the status page, /livez, /readyz and /metrics."""

from __future__ import annotations

from http import HTTPStatus

from rafterd.config.schema import Config
from rafterd.counters import Counter
from rafterd.multiraft.shared import SharedState
from rafterd.supervisor.health import (
    HealthCheck,
    HealthSource,
    health_response,
    liveness_checks,
    readiness_checks,
)
from rafterd.supervisor.http_server import HttpError, HttpHandler, HttpRequest, HttpResponse
from rafterd.supervisor.metrics import Exposition, NodeCollector
from rafterd.supervisor.status_page import StatusPage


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
