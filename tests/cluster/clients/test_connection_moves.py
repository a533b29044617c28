"""Connections of a real node move between its shards while they are in use."""

import os
import re
import signal
import tempfile
from contextlib import ExitStack
from pathlib import Path

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from rafterd.offline_tools.certificates import make_authority, open_authority
from tests.cluster import kit
from tests.cluster.kit import HOST, running_cluster
from tests.cluster.modes import CLUSTER_MODE, CLUSTER_MODE_LINE
from tests.support.raw_client import RawClient, request
from tests.support.waiting import wait_for

CLIENTS = 32
DEPTH = 5
NO_RETRY = Retry(NoBackoff(), 0)


def test_pipelines_stay_exact_and_outlive_the_shard_that_accepted_them(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, shards=2, groups=1) as cluster, ExitStack() as stack:
        node = cluster[1]
        clients = [stack.enter_context(RawClient(node.client_port)) for _ in range(CLIENTS)]
        by_id = {client.command(b"CLIENT", b"ID"): client for client in clients}
        assert {int(key[1:]) % 2 for key in by_id} == {0, 1}
        counts = dict.fromkeys(by_id, 0)

        def count_on() -> bool:
            for _ in range(DEPTH):
                for key, client in by_id.items():
                    client.send(request(b"INCR", key))
            for key, client in [*by_id.items()] * DEPTH:
                counts[key] += 1
                assert client.reply() == b":%d\r\n" % counts[key]
            return node.metric('rafter_clients{shard="1"}') == CLIENTS

        wait_for(count_on, "shard 1 has all connections")
        first = node.shard_pids()[0]
        os.kill(first, signal.SIGKILL)
        wait_for(lambda: first not in node.shard_pids() and node.is_ready(), "shard 0 is back")
        count_on()
        with RawClient(node.client_port + 1) as new:
            assert new.command(b"CLIENT", b"ID") not in by_id


def tls_lines(directory: Path) -> str:
    make_authority(directory, "test", 1)
    certificate, key = open_authority(directory).issue_node("node", [HOST], 1)
    return f'tls_certificate = "{certificate}"\ntls_key = "{key}"'


def tls_client(port: int) -> redis.Redis:
    return redis.Redis(
        HOST, port, ssl=True, ssl_cert_reqs="none", single_connection_client=True, retry=NO_RETRY
    )


def test_tls_clients_are_accepted_away_from_the_group(tmp_path: Path) -> None:
    extra = {"client": tls_lines(tmp_path / "tls")}
    with running_cluster(tmp_path, 1, shards=3, groups=1, extra=extra) as cluster:

        def shards_of_a_pool() -> set[int]:
            with ExitStack() as stack:
                pool = [stack.enter_context(tls_client(cluster[1].client_port)) for _ in range(16)]
                return {int(str(client.client_id())) % 3 for client in pool}

        # A shard that is starved of CPU time gets no connections meanwhile.
        wait_for(lambda: shards_of_a_pool() == {0, 2}, "shard 1 serves none")


def test_unix_connections_keep_moving_unnoticed_beside_tls_ones_that_stay(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(kit, "MODULE", kit.RESTLESS_MODULE)
    with ExitStack() as stack:
        path = Path(stack.enter_context(tempfile.TemporaryDirectory())) / "socket"
        lines = tls_lines(tmp_path / "tls"), f'unixsocket = "{path}"', CLUSTER_MODE_LINE
        extra = {"client": "\n".join(lines)}
        node = stack.enter_context(running_cluster(tmp_path, 1, shards=2, groups=2, extra=extra))[1]
        local = redis.Redis(unix_socket_path=str(path), db=3, client_name="local", retry=NO_RETRY)
        clients = [stack.enter_context(each) for each in (local, tls_client(node.client_port))]
        ids, shards, counts = (
            [client.client_id() for client in clients],
            [b""],
            iter(range(1, 9999)),
        )

        def count_on() -> bool:
            pipeline, count = local.pipeline(transaction=False), next(counts)
            pipeline.incr("a")
            pipeline.incr("b")
            assert pipeline.execute() == [count] * 2
            assert clients[1].incr("a") == count
            if (shard := local.execute_command("CLUSTER", "MYID")) != shards[-1]:
                shards.append(shard)
            return len(shards) > 6

        wait_for(count_on, "it has moved five times")
        assert [client.client_id() for client in clients] == ids
        assert local.client_getname() in ("local", b"local")


def test_info_counts_the_commands_that_a_connection_sent_before_it_moved(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(kit, "MODULE", kit.RESTLESS_MODULE)
    with (
        running_cluster(tmp_path, 1, shards=2, groups=2, extra=CLUSTER_MODE) as cluster,
        RawClient(cluster[1].client_port) as client,
    ):
        shards, counts = [b""], iter(range(1, 99999))

        def count_on() -> bool:
            for _ in range(20):
                client.command(b"ECHO", b"a")
                found = client.command(b"INFO", b"commandstats")
                assert b"cmdstat_echo:calls=%d," % next(counts) in found
            if (shard := client.command(b"CLUSTER", b"MYID")) != shards[-1]:
                shards.append(shard)
            return len(shards) > 20

        wait_for(count_on, "it has moved many times")


def test_moving_connections_are_listed_and_killed_exactly_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(kit, "MODULE", kit.RESTLESS_MODULE)
    with (
        running_cluster(tmp_path, 1, shards=2, groups=2, extra=CLUSTER_MODE) as cluster,
        ExitStack() as stack,
    ):
        port = cluster[1].client_port
        admin, *clients = [stack.enter_context(RawClient(port)) for _ in range(1 + CLIENTS)]
        assert admin.command(b"ACL", b"SETUSER", b"app", b"on", b">a", b"+@all") == b"+OK\r\n"
        for client in clients:
            assert client.command(b"AUTH", b"app", b"a") == b"+OK\r\n"
        ids = [client.command(b"CLIENT", b"ID")[1:-2] for client in clients]
        shards = [b""]

        def list_on() -> bool:
            for _ in range(20):
                listed = admin.command(b"CLIENT", b"LIST")
                assert sorted(re.findall(rb"\bid=(\d+) .* user=app", listed)) == sorted(ids)
            if (shard := clients[0].command(b"CLUSTER", b"MYID")) != shards[-1]:
                shards.append(shard)
            return len(shards) > 6

        wait_for(list_on, "they have moved several times", 120)
        for number in ids[2:]:
            assert admin.command(b"CLIENT", b"KILL", b"ID", number) == b":1\r\n"
        assert admin.command(b"CLIENT", b"KILL", b"USER", b"app") == b":2\r\n"
        assert [client.rest() for client in clients] == [b""] * CLIENTS
