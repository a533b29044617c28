"""Connections and their state pass between shards through bounded queues."""

import socket
from contextlib import closing

from rafterd.mailboxes import STATE_BYTES_MAX, Load, Mailboxes


def test_a_connection_arrives_with_its_state_and_its_unread_bytes() -> None:
    client, server = socket.socketpair()
    with closing(Mailboxes(2)) as mailboxes, client:
        with server:
            client.sendall(b"unread")
            assert mailboxes.send(1, server.fileno(), b"state")
        assert mailboxes.receive(0) is None
        received = mailboxes.receive(1)
        assert received is not None
        with received[0] as arrived:
            assert (arrived.recv(100), received[1]) == (b"unread", b"state")


def test_a_long_state_and_a_full_queue_are_refused() -> None:
    with closing(Mailboxes(1)) as mailboxes, socket.socket() as stream:
        state = bytes(STATE_BYTES_MAX)
        assert not mailboxes.send(0, stream.fileno(), state + b"x")
        assert mailboxes.send(0, stream.fileno(), state)
        assert not all(mailboxes.send(0, stream.fileno(), state) for _ in range(100_000))


def test_each_shard_has_a_load_of_its_own() -> None:
    load = Load(0.9, 0.5, 0.25, 1e5, 1234.5, takes=False, gathers=True)
    with closing(Mailboxes(2)) as mailboxes:
        mailboxes.publish(1, load)
        assert (mailboxes.load(0).published_seconds, mailboxes.load(1)) == (0, load)
