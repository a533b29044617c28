"""What an empty pod decides. tests/containers runs real pods."""

import socket
from collections.abc import Iterator
from typing import Any

import pytest

from rafterd.config.loading import load_config
from rafterd.config.schema import Config
from rafterd.supervisor import pods
from rafterd.supervisor.join import JoinError
from rafterd.supervisor.pods import EMPTY, EmptyPod, NotYet, answering_probes
from tests.kv.resp_server import RespServer, encode
from tests.kv.tools.cli.kit import answer_status, node_row
from tests.support.ports import free_ports

READY = 200, b"ok\n"


def config_of(host: str, **listeners: str) -> Config:
    flags = {"cluster.pods": "3", "node.shards": "1", "peer.announce_host": host}
    flags |= {f"{name}.listen": address for name, address in listeners.items()}
    return load_config(overrides=flags).config


def empty(ordinal: int) -> tuple[int, bytes]:
    return 503, EMPTY.format(f"db-{ordinal}.test").encode()


@pytest.fixture(autouse=True)
def _names_are_loopback(monkeypatch: pytest.MonkeyPatch) -> None:
    resolve = socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", lambda _, *a, **k: resolve("127.0.0.1", *a, **k))


class Others:
    """The other pods: their answers to /readyz, and the server of those that are ready."""

    def __init__(self, server: RespServer) -> None:
        self.server = server
        self.answers: dict[int, tuple[int, bytes]] = {}
        self.requests: list[bytes] = []
        self.replace_reply = b"+OK\r\n"
        server.handlers[b"RAFTER.REPLACE"] = lambda words: self._note(words, self.replace_reply)
        invitation = encode([4, b"token", [b"1@h:1"]], resp3=True)
        server.handlers[b"RAFTER.NODE"] = lambda words: self._note(words, invitation)

    def _note(self, words: list[bytes], reply: bytes) -> bytes:
        self.requests.append(b" ".join(words[-2:]))
        return reply

    def readiness(self, address: tuple[str, int], _query: str = "") -> tuple[int, bytes]:
        if answer := self.answers.get(int(address[0][3])):
            return answer
        raise socket.gaierror("unknown name")

    def form_cluster(self, name: str = "db", **fields: Any) -> None:
        rows = [node_row(n + 1, address=f"{name}-{n}.test:17379", **fields) for n in range(3)]
        answer_status(self.server, {"nodes": rows})
        self.answers[2] = READY

    def attempt(self, ordinal: int) -> object:
        config = config_of(f"db-{ordinal}.test", client=str(self.server.endpoint))
        return EmptyPod(config, {}).attempt()


@pytest.fixture
def others(monkeypatch: pytest.MonkeyPatch) -> Iterator[Others]:
    with RespServer() as server:
        made = Others(server)
        monkeypatch.setattr(pods, "_readiness", made.readiness)
        yield made


def test_only_pod_0_creates_a_cluster(others: Others) -> None:
    others.answers = {ordinal: empty(ordinal) for ordinal in range(3)}
    assert others.attempt(0) is None
    with pytest.raises(NotYet, match="has not created"):
        others.attempt(1)


@pytest.mark.parametrize("answer", [None, (503, b"no leader is known"), empty(1)])
def test_no_cluster_is_created_while_a_pod_may_have_data(others: Others, answer: Any) -> None:
    others.answers = {1: empty(1), 2: answer}
    with pytest.raises(NotYet, match="db-2"):
        others.attempt(0)


def test_a_member_rejoins_only_after_its_lost_data_is_given_up(others: Others) -> None:
    others.form_cluster()
    others.replace_reply = b"-NOQUORUM no\r\n"
    with pytest.raises(NotYet, match="NOQUORUM"):
        others.attempt(0)
    others.replace_reply = b"+OK\r\n"
    assert others.attempt(0)
    assert others.requests == [b"1 ab", b"1 ab", b"TOKEN 1"]


def test_an_interrupted_join_keeps_its_id(others: Others) -> None:
    others.form_cluster(incarnation="")
    assert others.attempt(1)
    assert others.requests == [b"TOKEN 2"]


def test_new_pods_join_in_order(others: Others) -> None:
    others.form_cluster()
    with pytest.raises(NotYet, match=r"db-3\.test must join first"):
        others.attempt(4)
    assert others.attempt(3)
    assert others.requests == [b"ADD db-3.test:17379"]


def test_a_stale_name_does_not_lead_into_another_cluster(others: Others) -> None:
    others.form_cluster("other")
    with pytest.raises(NotYet, match="another cluster"):
        others.attempt(0)
    assert not others.requests


def test_a_waiting_pod_answers_for_its_own_name_only() -> None:
    http = f"127.0.0.1:{free_ports(1)}"
    with answering_probes(config_of("db-1.test", http=http)):
        pod = EmptyPod(config_of("db-0.test", http=http), {})
        with pytest.raises(NotYet, match=r"^db-2\.test is not ready$"):
            pod.attempt()


@pytest.mark.parametrize("host", ["db", "db-01", "db.zone-1.test", "127.0.0.1"])
def test_a_host_name_needs_an_ordinal(host: str) -> None:
    with pytest.raises(JoinError, match="such as rafter-0"):
        EmptyPod(config_of(host), {})
