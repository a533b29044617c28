"""Commands that act on connections, from several connections at once."""

import random
from contextlib import ExitStack

import pytest

from tests.cluster.kit import running_cluster
from tests.support.raw_client import RawClient
from tests.support.scale import scaled
from tests.support.waiting import wait_for

PLAIN = (
    "CLIENT PAUSE 5", "CLIENT PAUSE 20 WRITE", "CLIENT UNPAUSE", "CLIENT UNBLOCK {id}",
    "CLIENT UNBLOCK {id} ERROR", "CLIENT LIST", "CLIENT TRACKING ON", "CLIENT TRACKING OFF",
    "CLIENT TRACKING ON REDIRECT {id}", "CLIENT TRACKING ON BCAST", "GET {key}", "INCR {key}",
    "MGET a b c", "BLPOP jobs 0.02", "RPUSH jobs 1", "PUBLISH news x", "WATCH {key}",
    "ACL SETUSER guest on nopass ~* &* +@all", "ACL SETUSER guest -incr", 'EVAL "return 1" 0',
)  # fmt: skip


class Participant(RawClient):
    """Sends random requests with an ECHO after each, which must come back in its place."""

    def __init__(self, port):
        super().__init__(port, 30)
        self.command(b"HELLO", b"3")
        self.id = int(self.command(b"CLIENT", b"ID")[1:])
        self.may_be_closed = False
        self.sent = []

    def choose(self, rng, other):
        """Return some requests, and the number of their replies other than pushes."""
        one, two = (rng.choice(PLAIN).format(id=other.id, key=rng.choice("abc")) for _ in "12")
        rare = rng.randrange(60)
        if rare == 0:
            other.may_be_closed = True
            return [f"CLIENT KILL ID {other.id} SKIPME no"], 1
        if rare == 1:
            self.may_be_closed = True
            return [rng.choice(["QUIT", "AUTH guest any", "AUTH guest any"])], 1
        if rare == 2:
            return [rng.choice(["ACL DELUSER guest", "CLIENT KILL USER guest"])], 1
        return rng.choice(
            [
                *[([one], 1)] * 6,
                (["CLIENT PAUSE 5", "CLIENT UNPAUSE"], 2),
                (["MULTI", one, two, rng.choice(["EXEC", "EXEC", "DISCARD"])], 4),
                (["CLIENT REPLY SKIP", one], 0),
                (["CLIENT REPLY OFF", one, two, "CLIENT REPLY ON"], 1),
                ([rng.choice(["SUBSCRIBE news", "PSUBSCRIBE n*", "UNSUBSCRIBE"])], 0),
                (["RESET", "HELLO 3"], 2),
            ]
        )

    def act(self, rng, other):
        lines, count = self.choose(rng, other)
        mark = f"{rng.getrandbits(32):08x}"
        self.sent.append((lines, count, f"$8\r\n{mark}\r\n".encode()))
        try:
            self.send("\r\n".join([*lines, f"ECHO {mark}", ""]).encode())
        except ConnectionError:
            assert self.may_be_closed

    def survives(self):
        replies = (each for each in iter(self.reply, None) if not each.startswith(b">"))
        try:
            for lines, count, mark in self.sent:
                got = [next(replies) for _ in range(count + 1)]
                if self.may_be_closed and got[-1].startswith(b"-NOPERM"):
                    self.rest()  # its user is deleted, so the connection must end
                    return False
                assert got[-1] == mark, (lines, got, self.sent)
        except (EOFError, ConnectionError):
            assert self.may_be_closed, self.sent
            return False
        self.sent.clear()
        return True


@pytest.fixture(scope="module", params=[1, 2])
def node(request, module_path):
    count = request.param
    with running_cluster(module_path / str(count), 1, shards=count, groups=count) as cluster:
        yield cluster[1]


@pytest.mark.parametrize("seed", range(scaled(4, 40)))
def test_each_surviving_client_gets_one_reply_per_request_in_order(node, seed):
    rng, shards, clients = random.Random(seed), node.shard_pids(), []
    with ExitStack() as stack:
        for _ in range(12):
            while len(clients) < 6:
                port = node.client_port + rng.choice([0, 0, 0, 1])
                clients.append(stack.enter_context(Participant(port)))
            for _ in range(30):
                rng.choice(clients).act(rng, rng.choice(clients))
            if rng.random() < 0.5:
                clients.pop(rng.randrange(6)).socket.close()
            clients = [client for client in clients if client.survives()]
    assert node.shard_pids() == shards
    assert "Traceback" not in node.log()


def test_a_write_runs_when_its_own_pipeline_has_ended_the_pause(node):
    with RawClient(node.client_port) as client:
        client.command(b"CLIENT", b"PAUSE", b"60000", b"WRITE")
        client.send(b"CLIENT UNPAUSE\r\nSET k v\r\n")
        assert client.reply() == client.reply() == b"+OK\r\n"


def test_a_client_at_another_node_can_be_closed_but_not_unblocked(three_nodes):
    with ExitStack() as stack:
        clients = [stack.enter_context(RawClient(node.client_port)) for node in three_nodes]
        worker, *others = clients
        ids = [client.command(b"CLIENT", b"ID")[1:-2] for client in clients]
        assert len(set(ids)) == 3
        worker.send(b"BLPOP never-filled 0\r\n")
        for other in others:
            assert other.command(b"CLIENT", b"UNBLOCK", ids[0]) == b":0\r\n"
            reply = other.command(b"CLIENT", b"TRACKING", b"ON", b"REDIRECT", ids[0])
            assert b"does not exist" in reply
        neighbor = stack.enter_context(RawClient(three_nodes[1].client_port))
        wait_for(lambda: neighbor.command(b"CLIENT", b"UNBLOCK", ids[0]) == b":1\r\n")
        assert worker.reply() == b"*-1\r\n"
        assert others[0].command(b"CLIENT", b"KILL", b"ID", ids[0]) == b":1\r\n"
        assert worker.rest() == b""
