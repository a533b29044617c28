"""A TLS client may send close_notify before it closes. That is data, but no request."""

import contextlib
import os
import signal
import socket
import time

import pytest
import redis

from tests.cluster.kit import HOST, running_cluster
from tests.cluster.security.certificates import Certificates
from tests.support.waiting import wait_for

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def server(module_path):
    certificates = Certificates(module_path)
    lines = f"{certificates.lines(1)}\nrequest_timeout_seconds = 1"
    with running_cluster(module_path, groups=1, extra_of_node={1: {"client": lines}}) as cluster:
        yield cluster, certificates.context()


def connect(server):
    cluster, context = server
    stream = context.wrap_socket(socket.create_connection((HOST, cluster[1].client_port), 10.0))
    stream.sendall(b"PING\r\n")
    assert stream.recv(100) == b"+PONG\r\n"
    return stream


def notify_and_close(stream):
    stream.setblocking(False)
    with stream, contextlib.suppress(OSError):
        stream.unwrap()


def values_after_all_have_left(server, *keys):
    with connect(server) as stream:

        def is_alone():
            stream.sendall(b"CLIENT LIST\r\n")
            return stream.recv(65536).count(b" addr=") == 1

        wait_for(is_alone)
    with redis.Redis(HOST, server[0][2].client_port) as client:
        return client.mget(keys)


def test_a_client_that_has_given_up_loses_its_held_write(server):
    with connect(server) as admin:
        admin.sendall(b"CLIENT PAUSE 2000 WRITE\r\n")
        assert admin.recv(100) == b"+OK\r\n"
        waiting = connect(server)
        waiting.sendall(b"INCR held\r\n")
        time.sleep(0.6)
        notify_and_close(waiting)
        admin.sendall(b"INCR after\r\n")
        assert admin.recv(100) == b":1\r\n"
    assert values_after_all_have_left(server, "held") == [None]


def test_a_standstill_drops_only_the_write_of_the_client_that_has_waited(server):
    waiting, sender = connect(server), connect(server)
    time.sleep(0.3)
    [pid] = server[0][1].shard_pids()
    os.kill(pid, signal.SIGSTOP)
    try:
        time.sleep(0.1)
        waiting.sendall(b"INCR waited\r\n")
        with sender:  # with the cork, the request and the close are one segment
            sender.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)
            sender.sendall(b"INCR sent\r\n")
        time.sleep(0.6)
        notify_and_close(waiting)
        time.sleep(0.9)
    finally:
        os.kill(pid, signal.SIGCONT)
    assert values_after_all_have_left(server, "waited", "sent") == [None, b"1"]
