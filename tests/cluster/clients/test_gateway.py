"""`rafterd gateway`, as a process in front of real nodes."""

import contextlib
import shutil
from pathlib import Path

import redis

from tests.cluster.gateways import running_gateway
from tests.cluster.kit import HOST, STOP_SECONDS, Cluster, running_cluster
from tests.cluster.releases import RELEASES, packages_of
from tests.support.waiting import wait_for
from tests.transport.tls_support import Authority

PATIENT = "request_timeout_seconds = 60"


def call(connection: redis.Connection, *words: str) -> object:
    """Unlike `redis.Redis`, a connection never repeats a command."""
    connection.send_command(*words)
    return connection.read_response()


def test_a_client_notices_neither_the_loss_of_the_leader_nor_sigterm(tmp_path: Path) -> None:
    with (
        running_cluster(tmp_path, shards=1, groups=1, extra={"client": PATIENT}) as cluster,
        running_gateway(cluster, tmp_path, "[gateway]\nlinger_seconds = 600") as gateway,
        contextlib.ExitStack() as stack,
    ):
        gateway.wait_ready()
        client, worker = (
            redis.Connection(HOST, gateway.client_port, socket_timeout=60) for _ in range(2)
        )
        stack.callback(client.disconnect)
        stack.callback(worker.disconnect)
        worker.send_command("BLPOP", "jobs", 0)
        client_id, leader = call(client, "CLIENT", "ID"), cluster[cluster.leader_of(1)]
        client.send_packed_command(client.pack_commands([("INCR", "count")] * 500))
        leader.kill()
        assert [client.read_response() for _ in range(500)] == [*range(1, 501)]
        assert call(client, "RPUSH", "jobs", "job") == 1
        assert worker.read_response() == [b"jobs", b"job"]

        assert gateway.process is not None
        gateway.process.terminate()
        wait_for(lambda: "it is stopping" in gateway.http("/readyz")[1])
        assert call(client, "INCR", "count") == 501
        assert call(client, "CLIENT", "ID") == client_id
        stack.close()
        assert gateway.process.wait(STOP_SECONDS) == 0
        assert not [*(tmp_path / "home").iterdir()]


def test_a_gateway_with_tls_waits_for_its_cluster_and_finds_a_new_one(tmp_path: Path) -> None:
    authority = Authority(tmp_path)

    def tls(name: str) -> str:
        _, certificate, key, ca, _ = authority.files(name)
        return f'tls_certificate = "{certificate}"\ntls_key = "{key}"\ntls_ca = "{ca}"'

    password = 'requirepass = "secret"'
    extra = {"peer": tls("node-1"), "client": f"{password}\n{PATIENT}"}
    cluster = Cluster(tmp_path, 1, shards=1, groups=1, replication=1, extra=extra)
    settings = f"[peer]\n{tls('node-gateway')}\n[client]\n{password}"
    with running_gateway(cluster, tmp_path, settings) as gateway:
        try:
            wait_for(lambda: "gateway waits" in gateway.log())
            for starts in (1, 2):
                cluster[1].start()
                wait_for(lambda: gateway.log().count("gateway serves") == starts)  # noqa: B023 - called at once
                with redis.Redis(
                    HOST, gateway.client_port, password="secret", socket_timeout=60
                ) as client:
                    assert client.incr("count") == 1
                cluster[1].kill()
                shutil.rmtree(cluster[1].data_directory)
        finally:
            cluster.stop()


def test_with_a_password_a_gateway_is_upgraded_before_its_nodes(tmp_path: Path) -> None:
    old, password = packages_of(RELEASES[8]), 'requirepass = "secret"'
    extra = {"client": f"{password}\n{PATIENT}"}
    cluster = Cluster(tmp_path, 1, shards=2, groups=2, replication=1, extra=extra)
    node, settings = cluster[1], f"[client]\n{password}"
    (tmp_path / "old").mkdir()
    with (
        running_gateway(cluster, tmp_path, settings) as gateway,
        running_gateway(cluster, tmp_path / "old", settings, packages=old) as old_gateway,
        contextlib.ExitStack() as stack,
    ):
        stack.callback(cluster.stop)
        client = redis.Connection(HOST, gateway.client_port, password="secret", socket_timeout=60)
        stack.callback(client.disconnect)
        for count, packages in enumerate((old, None, old), 1):
            node.start(None if packages else {"RAFTERD_HOLD_UPGRADE": "true"}, packages)
            node.wait_ready()
            gateway.wait_ready()
            assert call(client, "INCR", "count") == count
            if packages is None:
                advice = "if it runs rafter 0.9.0, upgrade it"
                wait_for(lambda: advice in old_gateway.log() and advice in node.log())  # noqa: B023 - called at once
            else:
                old_gateway.wait_ready()
            assert node.terminate() == 0
        assert gateway.log().count("gateway serves") == 1
