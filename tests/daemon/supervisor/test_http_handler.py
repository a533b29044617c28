"""The answers of a node over HTTP."""

import json
import time
from collections.abc import Callable
from http import HTTPStatus

import msgspec
import pytest

from rafter_core.features import FEATURE_LEVEL
from rafterd.config.loading import load_config
from rafterd.counters import Counter
from rafterd.multiraft.counters import GroupCounter, GroupState
from rafterd.multiraft.shared import SharedState
from rafterd.supervisor.health import ShardHealth
from rafterd.supervisor.http_handler import STALE_SECONDS, StatusPage, make_http_handler
from rafterd.supervisor.http_server import HttpError, HttpResponse, parse_request


class FakeSupervisor:
    """The part of a supervisor that the handler uses."""

    is_stopping = False

    def shard_health(self) -> list[ShardHealth]:
        return [ShardHealth(0, 1, is_alive=True, is_serving=True, restarts=0)]


Handle = Callable[..., HttpResponse]


@pytest.fixture
def handle() -> Handle:
    config = load_config(overrides={"node.shards": "1", "cluster.groups": "1"}).config
    shared = SharedState(1, 1)
    shared.set_feature_level(FEATURE_LEVEL)
    shared.set_group(1, GroupCounter.STATE, GroupState.SERVING)
    shared.set_route(1, 1, 1)
    handler = make_http_handler(config, shared, FakeSupervisor())

    def handle(target: str, accept: str = "") -> HttpResponse:
        return handler(parse_request(f"GET {target} HTTP/1.1\r\nAccept: {accept}".encode()))

    return handle


@pytest.mark.parametrize("target", ["/livez", "/readyz", "/livez?verbose"])
def test_health_is_answered(handle: Handle, target: str) -> None:
    assert handle(target).status == HTTPStatus.OK


def test_metrics_are_answered_in_the_format_asked_for(handle: Handle) -> None:
    assert b"rafter_build_info" in handle("/metrics").body
    openmetrics = handle("/metrics", "application/openmetrics-text")
    assert openmetrics.content_type.startswith("application/openmetrics-text")


def test_a_pod_is_ready_only_when_it_has_joined_its_groups() -> None:
    config, shared = load_config(overrides={"cluster.pods": "3"}).config, SharedState(1, 1)
    shared.set_feature_level(FEATURE_LEVEL)
    handler = make_http_handler(config, shared, FakeSupervisor())
    request = parse_request(b"GET /readyz HTTP/1.1")
    assert handler(request).status == HTTPStatus.SERVICE_UNAVAILABLE
    shared.set_counter(0, Counter.HAS_JOINED, 1)
    assert handler(request).status == HTTPStatus.OK


def test_other_paths_are_not_found(handle: Handle) -> None:
    with pytest.raises(HttpError, match="/livez, /readyz and /metrics"):
        handle("/other")


def test_a_stale_status_is_withheld_and_a_new_one_requested() -> None:
    shared = SharedState(1, 1)
    page = StatusPage(load_config().config, shared)
    reply = {b"nodes": [{b"id": 2, b"state": b"unreachable"}]}
    shared.status.write(msgspec.msgpack.encode([time.monotonic() - STALE_SECONDS, 0, reply]))
    assert json.loads(page.document().body)["cluster"] is None
    assert shared.status.take_request()
    shared.status.write(msgspec.msgpack.encode([time.monotonic() + 60, 0, reply]))
    assert json.loads(page.document().body)["cluster"]["problems"] == ["node 2 is down"]
