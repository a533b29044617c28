from http import HTTPStatus

import pytest

from rafter_core.features import FEATURE_LEVEL
from rafterd.multiraft.counters import GroupCounter, GroupState
from rafterd.multiraft.shared import SharedState
from rafterd.supervisor.health import (
    HealthCheck,
    ShardHealth,
    health_response,
    liveness_checks,
    readiness_checks,
)
from rafterd.supervisor.http_server import HttpResponse, parse_request


def health_of(shard: int, **changes: bool) -> ShardHealth:
    alive, serving = changes.get("is_alive", True), changes.get("is_serving", True)
    return ShardHealth(shard, 100 + shard, alive, serving, 0)


@pytest.fixture
def shared() -> SharedState:
    shared = SharedState(2, 3)
    shared.set_feature_level(FEATURE_LEVEL)
    for group in (1, 3):
        shared.set_group(group, GroupCounter.STATE, GroupState.SERVING)
        shared.set_route(group, 2, 5)
    return shared


def problems(checks: list[HealthCheck]) -> dict[str, str]:
    return {check.name: check.problem for check in checks if check.problem}


def ready(
    shared: SharedState, shards: list[ShardHealth] | None = None, *, is_stopping: bool = False
) -> list[HealthCheck]:
    return readiness_checks(
        shards or [health_of(0), health_of(1)], shared, [1, 3], is_stopping=is_stopping
    )


def test_a_node_is_ready_when_shards_and_its_own_groups_are(shared: SharedState) -> None:
    assert problems(ready(shared)) == {}


def test_a_node_is_not_ready_before_it_knows_the_feature_level(shared: SharedState) -> None:
    shared.set_feature_level(0)
    assert problems(ready(shared)).keys() == {"feature_level"}


def test_a_group_without_a_known_leader_is_not_ready(shared: SharedState) -> None:
    shared.set_route(3, 0, 6)
    assert problems(ready(shared)) == {"group_3": "no leader is known"}


@pytest.mark.parametrize(
    ("state", "problem"),
    [
        (GroupState.ABSENT, "it has not started yet"),
        (GroupState.STARTING, "it has not started yet"),
        (GroupState.DAMAGED, "its log is damaged, see the shard's log"),
    ],
)
def test_a_group_that_does_not_serve_is_not_ready(
    shared: SharedState, state: GroupState, problem: str
) -> None:
    shared.set_group(1, GroupCounter.STATE, state)
    assert problems(ready(shared)) == {"group_1": problem}


def test_a_shard_that_does_not_serve_or_a_stop_is_not_ready(shared: SharedState) -> None:
    shards = [health_of(0), health_of(1, is_serving=False)]
    assert problems(ready(shared, shards)) == {"shard_1": "it does not serve yet"}
    assert problems(ready(shared, is_stopping=True)) == {"node": "it is stopping"}


def test_liveness_checks_only_the_heartbeat() -> None:
    shards = [health_of(0, is_serving=False), health_of(1, is_alive=False)]
    assert problems(liveness_checks(shards)) == {"shard_1": "its process does not answer"}


def respond(checks: list[HealthCheck], target: str = "/readyz") -> HttpResponse:
    return health_response("readyz", checks, parse_request(f"GET {target} HTTP/1.1".encode()))


def test_the_answer_is_ok_or_the_list_of_failures() -> None:
    good, bad = HealthCheck("a", ""), HealthCheck("b", "it is broken")
    assert respond([good])[:2] == (HTTPStatus.OK, b"ok\n")
    status, body, _ = respond([good, bad])
    assert status == HTTPStatus.SERVICE_UNAVAILABLE
    assert body == b"[-]b failed: it is broken\nreadyz check failed\n"


def test_verbose_lists_every_check_and_exclude_leaves_one_out() -> None:
    good, bad = HealthCheck("a", ""), HealthCheck("b", "it is broken")
    assert respond([good, bad], "/readyz?verbose").body.startswith(b"[+]a ok\n[-]b failed")
    assert respond([good], "/readyz?verbose").body == b"[+]a ok\nreadyz check passed\n"
    assert respond([good, bad], "/readyz?exclude=b").status == HTTPStatus.OK


def test_a_node_that_was_removed_is_never_ready(shared: SharedState) -> None:
    shared.set_removed()
    assert problems(ready(shared)) == {
        "node": "it was removed from the cluster: stop it, its data is no longer needed"
    }
