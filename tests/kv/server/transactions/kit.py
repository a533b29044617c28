"""A client of a fake cluster. Of four groups, each of the keys a, b and c is in another."""

import socket
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from typing import Any

from rafter_kv.data.machine.steps import step_of
from tests.differential.trees import Tree, parse
from tests.kv.fake_front_end import FakeFrontEnd, FakeServer, serving
from tests.support.raw_client import RawClient, request

Line = str | Sequence[bytes]
"""A command; a str is split at its spaces."""


class Client(RawClient):
    """Returns replies as results: statuses and errors are str."""

    def __init__(self, server: FakeServer) -> None:
        super().__init__(server.port, seconds=60)
        self.server = server
        self.front = server.front_end
        self.lanes = server.front_end.lanes

    def pipeline(self, *lines: Line) -> list[Any]:
        self._send_lines(lines)
        return self.replies(len(lines))

    def post(self, *lines: Line) -> None:
        """Send commands, and let the server get as far with them as it can."""
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._send_lines(lines)
        self.settle()

    def settle(self) -> None:
        for _ in range(10):
            self.server.call(lambda: None)

    def _send_lines(self, lines: Sequence[Line]) -> None:
        commands = [line.encode().split() if isinstance(line, str) else line for line in lines]
        self.send(b"".join(request(*command) for command in commands))

    def replies(self, count: int) -> list[Any]:
        return [_result(parse(self.reply())) for _ in range(count)]

    def run(self, line: Line) -> Any:
        return self.pipeline(line)[0]

    def multi(self, *lines: Line) -> Any:
        return self.pipeline("MULTI", *lines, "EXEC")[-1]

    def requests(self, name: bytes) -> list[tuple[int, list[bytes]]]:
        """Return the steps or direct requests of a name so far, each with its group."""
        self.run("PING")  # those that no reply has waited for come first
        heads = [(group, sent[bool(step_of(sent)[0])]) for group, sent, _ in self.lanes.traffic]
        return [(group, head) for group, head in heads if head[0] == name]


def _result(tree: Tree) -> Any:
    sign, content = tree
    if isinstance(content, list):
        return [*map(_result, content)]
    if sign in b"+-":
        return (sign + content).decode("latin-1")
    return int(content) if sign == b":" else content


def script(source: str, keys: str = "", *arguments: bytes, name: bytes = b"EVAL") -> list[bytes]:
    """Return an EVAL; `keys` are separated by spaces."""
    return [name, source.encode(), b"%d" % len(keys.split()), *keys.encode().split(), *arguments]


@contextmanager
def connected(groups: int = 4) -> Iterator[Client]:
    """Serve so many groups, and check at the end that transactions have left nothing open."""
    front = FakeFrontEnd(groups)
    with serving(front) as server, Client(server) as client:
        try:
            yield client
        finally:
            if front.errors:
                raise front.errors[0]
    assert (front.lanes.taken, front.lanes.executing_bytes, front.lanes.workspaces) == (0, 0, {})


@contextmanager
def crowd() -> Iterator[list[Client]]:
    with connected() as first, ExitStack() as stack:
        yield [first, *[stack.enter_context(Client(first.server)) for _ in range(4)]]


@contextmanager
def stalled(client: Client) -> Iterator[list[Any]]:
    """Keep the steps of transactions from their groups; the list has them."""
    lanes: Any = client.lanes
    steps: list[Any] = []
    run, lanes._run = lanes._run, lambda *step: steps.append(step)
    yield steps
    lanes._run = run
    client.server.call(lambda: [run(*step) for step in steps])
