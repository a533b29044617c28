"""Connections of a real node move to the shard of the only group while they are in use."""

import os
import signal
from contextlib import ExitStack
from pathlib import Path

from tests.cluster.kit import running_cluster
from tests.support.raw_client import RawClient, request
from tests.support.waiting import wait_for

CLIENTS = 32
DEPTH = 5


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
