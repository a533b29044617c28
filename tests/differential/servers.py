"""A rafterd and a redis-server for each version of the protocol, asked the same."""

import contextlib
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise, zip_longest
from pathlib import Path

from rafter_core.features import FEATURE_LEVEL
from tests.cluster.kit import Cluster, running_cluster
from tests.differential.events import Subscriber
from tests.differential.replies import are_alike, are_alike_together
from tests.support.raw_client import RawClient, request
from tests.support.redis_server import running_redis_port
from tests.support.waiting import wait_for

PROTOCOLS = (2, 3)
BEGIN: Sequence[Sequence[bytes]] = ((b"SELECT", b"0"), (b"FLUSHALL",))
END: Sequence[Sequence[bytes]] = ((b"DISCARD",), (b"UNWATCH",))
"""For what a shorter list leaves open."""
REFUSED_ACROSS = b"-EXECABORT Transaction discarded because of: a command whose keys are in several"
"""What docs/internals/transactions.md says is refused: later commands then find other keys."""
NO_SCORE = b"-ERR One or more scores can't be converted into double"
CLEARS_ERRNO = (b"ZADD", b"no key", b"XX", b"1", b"member")
"""Changes nothing. The SORT of Redis fails for the ERANGE that an earlier command has left."""
EVENTS = (b"ECHO", b"keyspace events")
"""Ends a list whose replies are alike and whose events are not."""
PATIENT = {"node": "watchdog_seconds = 60", "client": "request_timeout_seconds = 60"}
"""Interpreted, on a busy machine, a list of long commands may keep a shard for seconds."""
GROUP_PROGRESS = re.compile(rb"(\$12\r\nentries-read|\$3\r\nlag)\r\n[^\r]*")
"""Redis 7.0 miscounts these after trimming, so only a current Redis is asked for them."""
SCRIPT = [b"EVAL", b"return redis.pcall(unpack(ARGV))", b"0"]


@dataclass(frozen=True)
class Difference:
    """The first command of a list that is answered otherwise, and both replies."""

    protocol: int
    commands: Sequence[Sequence[bytes]]
    ours: bytes
    theirs: bytes

    @property
    def kind(self) -> tuple[bytes, bytes, bytes]:
        """A key that groups differences with the same likely cause."""
        return self.commands[-1][0].upper(), self.ours[:12], self.theirs[:12]

    def __str__(self) -> str:
        lines = [" ".join(map(_quoted, command)) for command in self.commands]
        return "\n".join((
            *lines, f"  rafterd, RESP{self.protocol}: {self.ours!r}", f"  Redis: {self.theirs!r}"
        ))  # fmt: skip


def _quoted(word: bytes) -> str:
    text = repr(word)[2:-1]
    return text if text and text.isprintable() and " " not in text else f'"{text}"'


class _Client(RawClient):
    def __init__(self, name: str, port: int) -> None:
        super().__init__(port, seconds=60)
        self.name = name


class Servers:
    """Connections to servers that nobody else uses, for each protocol one of ours and of Redis."""

    def __init__(self, ports: Sequence[tuple[int, int]], groups: int, is_current: bool) -> None:
        self._groups = groups
        self._is_current = is_current
        self._clients = {
            protocol: (
                _Client(f"rafterd, RESP{protocol}", ours),
                _Client(f"Redis, RESP{protocol}", theirs),
            )
            for protocol, (ours, theirs) in zip(PROTOCOLS, ports, strict=True)
        }
        for protocol, clients in self._clients.items():
            for client in clients:
                client.command(b"HELLO", b"%d" % protocol)
        # The servers of the other protocol run with events off.
        self._subscribers = [
            Subscriber(client, port, groups)
            for client, port in zip(self._clients[PROTOCOLS[0]], ports[0], strict=True)
        ]

    def close(self) -> None:
        for subscriber in self._subscribers:
            subscriber.connection.socket.close()
        for clients in self._clients.values():
            for client in clients:
                client.socket.close()

    def may_compare(self, command: Sequence[bytes]) -> bool:
        """Tell whether a command may have the same reply: a page of SCAN is one group's."""
        return self._groups == 1 or command[0].upper() != b"SCAN"

    def compare(self, commands: Sequence[Sequence[bytes]]) -> Difference | None:
        """Execute commands on empty servers, in one pipeline; return the first difference."""
        data = b"".join(request(*command) for command in (*BEGIN, *commands, *END))
        for clients in self._clients.values():
            for client in clients:
                client.send(data)
        found = None
        for protocol, (ours, theirs) in self._clients.items():
            for client in (ours, theirs):
                for command in BEGIN:
                    assert _reply(client, command) == b"+OK\r\n"
            queued: list[Sequence[bytes]] = []
            is_over = found is not None
            for count, command in enumerate(commands, 1):
                replies = self._comparable(ours, command), self._comparable(theirs, command)
                if command[0] == b"EXEC":
                    is_alike = are_alike_together(queued, *replies)
                    queued = []
                else:
                    is_alike = are_alike(command, *replies)
                    if replies[0] == b"+QUEUED\r\n":
                        queued.append(command)
                is_over = is_over or replies[0].startswith(REFUSED_ACROSS)
                if not (is_alike or is_over):
                    is_over = True
                    found = Difference(protocol, commands[:count], *replies)
            for client in (ours, theirs):
                for command in END:
                    _reply(client, command)
        in_events = self._compare_events(commands)
        if not is_over:
            return in_events
        if found is not None and NO_SCORE in found.theirs and CLEARS_ERRNO not in commands:
            return self.compare([each for command in commands for each in _cleared(command)])
        return None if found is None or self._lists_a_set(found) else found

    def _comparable(self, client: _Client, command: Sequence[bytes]) -> bytes:
        reply = _reply(client, command)
        return reply if self._is_current else GROUP_PROGRESS.sub(rb"\1\r\n:0", reply)

    def _compare_events(self, commands: Sequence[Sequence[bytes]]) -> Difference | None:
        events = [subscriber.take() for subscriber in self._subscribers]
        for ours, theirs in zip_longest(*events, fillvalue=b"no event"):
            if ours != theirs:
                listed = [command for command in commands if command != EVENTS]
                return Difference(PROTOCOLS[0], [*listed, EVENTS], ours, theirs)
        return None

    def _lists_a_set(self, difference: Difference) -> bool:
        """Tell whether SORT returns the members of a set unsorted, in no order that is promised."""
        *before, last = difference.commands
        is_unsorted = (b"BY", b"none") in pairwise(last) and b"STORE" not in last
        if last[0].upper() not in (b"SORT", b"SORT_RO") or not is_unsorted:
            return False
        _, theirs = self._clients[difference.protocol]
        replies = [theirs.command(*command) for command in (*BEGIN, *before, (b"TYPE", last[1]))]
        for command in END:
            theirs.command(*command)
        self._subscribers[1].take()
        return replies[-1] == b"+set\r\n"

    def shortened(self, difference: Difference) -> Difference:
        """Leave out each command without which the last one is still answered otherwise."""
        at = len(difference.commands) - 2
        while at >= 0:
            commands = [*difference.commands[:at], *difference.commands[at + 1 :]]
            found = self.compare(commands)
            if found is not None and found.kind == difference.kind:
                difference = found
            at = min(at, len(difference.commands) - 1) - 1
        return difference


def _cleared(command: Sequence[bytes]) -> list[Sequence[bytes]]:
    return [CLEARS_ERRNO, command] if command[0].upper().startswith(b"SORT") else [command]


def _reply(client: _Client, command: Sequence[bytes]) -> bytes:
    try:
        return client.reply()
    except (EOFError, OSError) as error:
        raise AssertionError(f"{client.name} does not answer {command}: {error!r}") from None


@contextlib.contextmanager
def running_servers(
    directory: Path, nodes: int = 1, groups: int = 1, shards: int = 1, program: str | None = None
) -> Iterator[Servers]:
    """Run two clusters and two servers of Redis, or of `program`, for the length of the block."""
    with contextlib.ExitStack() as stack:
        clusters: list[Cluster] = []
        ports: list[tuple[int, int]] = []
        for protocol in PROTOCOLS:
            starting = running_cluster(
                directory / f"{protocol}", nodes, shards=shards, groups=groups, extra=PATIENT
            )
            clusters.append(stack.enter_context(starting))
            node = clusters[-1][1]
            wait_for(
                lambda node=node: node.metric("rafter_feature_level") == FEATURE_LEVEL,  # type: ignore[misc]
                "the node takes all commands",
            )
            redis_port = stack.enter_context(running_redis_port(directory, program=program))
            ports.append((node.client_port, redis_port))
        try:
            yield stack.enter_context(contextlib.closing(Servers(ports, groups, bool(program))))
        except AssertionError as error:
            for cluster in clusters:
                error.add_note(cluster[1].log_tail())
            raise


def compare_in_every_context(servers: Servers, lines: list[str]) -> None:
    commands = [line.encode().split() for line in lines]
    for variant in (
        commands,
        [[b"SELECT", b"5"], [b"MULTI"], *commands, [b"EXEC"]],
        [[*SCRIPT, *command] for command in commands],
    ):
        difference = servers.compare(variant)
        assert difference is None, str(difference)
