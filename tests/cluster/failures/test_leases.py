"""Reads by leases, on real nodes: a leader that was stopped does not answer with what it knew."""

import os
import signal
import socket
from pathlib import Path

from tests.cluster.kit import HOST, running_cluster
from tests.cluster.workload import connect
from tests.support.waiting import wait_for

GET = b"*2\r\n$3\r\nGET\r\n$3\r\nkey\r\n"
ROUNDS = 3


def test_a_leader_that_was_stopped_reads_what_was_written_meanwhile(tmp_path: Path) -> None:
    extra = {"raft": 'read_mode = "lease"', "client": "close_when_cut_off = false"}
    with running_cluster(tmp_path, 3, groups=1, extra=extra) as cluster:
        for number in range(ROUNDS):
            leader = cluster[wait_for(lambda: cluster.leader_of(1), "the group has a leader")]
            other = connect(next(node for node in cluster if node is not leader).client_port)
            assert other.set("key", f"old{number}") is True
            with socket.create_connection((HOST, leader.client_port), timeout=30) as stream:
                stream.sendall(GET)
                assert stream.recv(100) == b"$4\r\nold%d\r\n" % number
                assert leader.process is not None
                pids = (leader.process.pid, *leader.shard_pids())
                for pid in pids:
                    os.kill(pid, signal.SIGSTOP)
                try:
                    # Acknowledged by another leader. The read comes while nobody takes it.
                    assert other.set("key", f"new{number}") is True
                    stream.sendall(GET)
                finally:
                    for pid in pids:
                        os.kill(pid, signal.SIGCONT)
                assert stream.recv(100) == b"$4\r\nnew%d\r\n" % number
            other.close()
