"""What an operation is: requests, new connections, or a run of `rafter-cli`."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from enum import Enum, auto
from functools import partial
from typing import Protocol

from bench.costs.servers import Link, packed
from bench.sizes.data import Call, Seed
from bench.sizes.stages import Server

PASSWORD = "a-password-for-sizes"
Round = Callable[[int], float]
"""Runs a number of operations, and returns their CPU time in seconds."""


class Load(Protocol):
    """Texts are in the notation of `bench.sizes.data`."""

    def prepared(self, server: Server, seed: Seed, size: int) -> AbstractContextManager[Round]:
        """Replace the server's data with what operations of a size need."""


class Hears(Enum):
    """What each connection of a crowd gets for an operation."""

    NOTHING = auto()
    MESSAGE = auto()
    REPLY = auto()
    """Its last command blocks, and is sent again after each reply."""
    INVALIDATION = auto()
    """Its last command is a read, which it then repeats."""


@dataclass(frozen=True)
class Requests:
    """Each client sends the commands of one operation at once, and waits for their replies."""

    text: str
    fill: str = ""
    before: str = ""
    """Prepares one operation, and is not measured."""
    after: str = ""
    """Undoes what FLUSHALL does not."""
    script: str = ""
    """The source of `{sha}`."""
    clients: int = 8
    crowd: str = ""
    """What further connections send first. `{i}` is the number of the connection."""
    crowd_size: int = 0
    """By default, the size of the cell."""
    hears: Hears = Hears.NOTHING

    @contextmanager
    def prepared(self, server: Server, seed: Seed, size: int) -> Iterator[Round]:
        call = Call(seed, size, script=self.script)
        with ExitStack() as stack:
            links = _connect(stack, server, self.clients)
            links[0].run([("FLUSHALL",), *[("SCRIPT", "LOAD", self.script)] * bool(self.script)])
            links[0].load(call.commands(self.fill))
            crowd = _connect(stack, server, (self.crowd_size or size) if self.crowd else 0)
            for number, link in enumerate(crowd):
                commands = [*replace(call, i=number).commands(self.crowd)]
                link.socket.sendall(packed(commands))
                link.receive(len(commands) - (self.hears is Hears.REPLY))
            self._let_block(links[0])
            yield partial(self._round, server, call, links, crowd)
            links[0].load(call.commands(self.after))

    def _round(
        self, server: Server, first: Call, links: list[Link], crowd: list[Link], count: int
    ) -> float:
        calls = [replace(first, i=number) for number in range(count)]
        links[0].load(command for call in calls for command in call.commands(self.before))
        requests = [[*call.commands(self.text)] for call in calls]
        sendings = [(packed(commands), len(commands)) for commands in requests]
        again = [*first.commands(self.crowd)][-1:]

        def work() -> None:
            for at in range(0, count, len(links)):
                wave = [*zip(links, sendings[at : at + len(links)], strict=False)]
                for link, (data, _) in wave:
                    link.socket.sendall(data)
                for link, (_, replies) in wave:
                    link.receive(replies)
                for link in crowd if self.hears is not Hears.NOTHING else ():
                    link.receive(len(wave))
                for link in crowd if self.hears is Hears.REPLY else ():
                    link.socket.sendall(packed(again))
                for link in crowd if self.hears is Hears.INVALIDATION else ():
                    link.run(again)
                self._let_block(links[0])

        return server.cpu_seconds(work)

    def _let_block(self, link: Link) -> None:
        """Make a few round trips, by which each blocking command has been read and has begun."""
        for _ in range(3 if self.hears is Hears.REPLY else 0):
            link.run([("XLEN", "k")])


@dataclass(frozen=True)
class Greetings:
    """Connections open together, send some commands, and close. The size is their number."""

    text: str

    @contextmanager
    def prepared(self, server: Server, seed: Seed, size: int) -> Iterator[Round]:
        commands = [*Call(seed, size).commands(self.text)]
        with closing(server.running.connect()) as link:
            link.run([("FLUSHALL",), ("ACL", "SETUSER", "app", "on", f">{PASSWORD}", "+@all")])

        def greet(count: int) -> None:
            for _ in range(count):
                with ExitStack() as stack:
                    links = _connect(stack, server, size)
                    for link in links:
                        link.socket.sendall(packed(commands))
                    for link in links:
                        link.receive(len(commands))

        yield lambda count: server.cpu_seconds(partial(greet, count))


@dataclass(frozen=True)
class Tool:
    """`rafter-cli` runs with some arguments. The size is the number of keys."""

    arguments: str
    source: str = ""
    """Arguments that write its input first. It then runs on an empty node."""

    @contextmanager
    def prepared(self, server: Server, seed: Seed, size: int) -> Iterator[Round]:
        with closing(server.running.connect()) as link:
            link.load(Call(seed, size).commands("FLUSHALL; records key {n}"))
            if self.source:
                server.run_cli(self.source)

            def run_once() -> float:
                link.run([("FLUSHALL",)] * bool(self.source))
                seconds = server.cpu_seconds(partial(server.run_cli, self.arguments))
                assert link.run([("DBSIZE",)]) == [size]
                return seconds

            yield lambda count: sum(run_once() for _ in range(count))


def _connect(stack: ExitStack, server: Server, count: int) -> list[Link]:
    return [stack.enter_context(closing(server.running.connect())) for _ in range(count)]
