"""How a gateway finds its cluster."""

import threading
from collections.abc import Iterator
from typing import Any, Self

import pytest

from rafter_kv.client.connection import ServerError, Unavailable
from rafterd.config.loading import load_config
from rafterd.supervisor import invitation
from rafterd.supervisor.gateway import _DEFAULTS, _FIXED
from rafterd.supervisor.invitation import Invitation, wait_for_invitation
from rafterd.supervisor.join import JoinError

REPLY = [40_000, b"token", [b"1@a:1", b"2@b:1"], [b"client.key_bytes_max=9", b"node.data_dir=x"]]
INVITED = Invitation(
    {"cluster.token": "token", "cluster.join": "1@a:1,2@b:1"}, {"client.key_bytes_max": "9"}
)


class Endpoint:
    """Gives its replies in order, and repeats the last. An event is waited for, and is no reply."""

    def __init__(self, *replies: object) -> None:
        self._replies = [*replies]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        pass

    def call(self, *_: object, **_more: object) -> object:
        reply = self._replies.pop(0) if len(self._replies) > 1 else self._replies[0]
        if isinstance(reply, threading.Event):
            reply.wait()
        if isinstance(reply, Exception):
            raise reply
        return reply


@pytest.fixture
def ask(monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    def ask_endpoints(*endpoints: Endpoint) -> Invitation:
        monkeypatch.setattr(invitation, "admin_client", lambda at, *_: endpoints[at.port - 1])
        texts = ",".join(f"127.0.0.1:{at + 1}" for at in range(len(endpoints)))
        return wait_for_invitation(load_config(overrides={"gateway.endpoints": texts}).config, {})

    monkeypatch.setattr(invitation, "RETRY_SECONDS", 0.001)
    before = {*threading.enumerate()}
    yield ask_endpoints
    for thread in {*threading.enumerate()} - before:
        thread.join()


def test_the_peer_port_of_the_image_demands_no_tls_of_a_gateway() -> None:
    image = {"RAFTERD_PEER__LISTEN": "0.0.0.0:17379"}
    assert not load_config(
        environment=image, overrides=_FIXED, defaults=_DEFAULTS
    ).config.peer.has_tls


def test_a_frozen_endpoint_delays_nothing(ask: Any) -> None:
    thawed = threading.Event()
    try:
        assert ask(Endpoint(thawed), Endpoint(REPLY)) == INVITED
    finally:
        thawed.set()


@pytest.mark.parametrize(
    ("error", "said"),
    [
        (Unavailable("connection refused"), "connection refused"),
        (ServerError("ERR 'rafter.node' needs feature level 8"), "needs feature level 8"),
    ],
)
def test_a_gateway_waits_for_a_cluster_that_is_away_or_older_and_says_why(
    ask: Any, caplog: pytest.LogCaptureFixture, error: Exception, said: str
) -> None:
    assert ask(Endpoint(error, error, error, REPLY)) == INVITED
    (line,) = caplog.messages
    assert said in line


def test_a_gateway_without_nodes_counts_only_the_endpoints_that_would_invite_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    endpoints = Endpoint(Unavailable("down")), Endpoint(REPLY), Endpoint(ServerError("LOADING"))
    monkeypatch.setattr(invitation, "admin_client", lambda at, *_: endpoints[at.port - 1])
    config = load_config(overrides={"gateway.endpoints": "a:1,a:2,a:3"}).config
    before, invited = {*threading.enumerate()}, list[bool]()
    invitation.ask_endpoints(config, {}, lambda: invited.append(True))
    for thread in {*threading.enumerate()} - before:
        thread.join()
    assert invited == [True]


def test_wrong_credentials_end_the_start_only_if_every_endpoint_denies_them(ask: Any) -> None:
    denied = ServerError("NOAUTH Authentication required.")
    assert ask(Endpoint(denied), Endpoint(Unavailable("down"), REPLY)) == INVITED
    with pytest.raises(JoinError, match="set RAFTERCLI_USER and RAFTERCLI_PASSWORD"):
        ask(Endpoint(denied), Endpoint(denied))


def test_a_gateway_without_client_certificates_does_not_start_if_nodes_need_them(ask: Any) -> None:
    with pytest.raises(JoinError, match="only clients with certificates"):
        ask(Endpoint([*REPLY[:3], [b"needs-certificates"]]))
