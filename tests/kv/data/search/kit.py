"""State machines that hold the keys of one database between them, and searches on these."""

import itertools
import shlex
import struct
from collections.abc import Callable
from typing import Any

import hiredis

from rafter_core.slices import Incremental, Slices, finish
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.search.coordination import Groups, searching
from rafter_kv.data.search.index_set import followers_of
from rafter_kv.data.search.libraries import LIBRARIES
from rafter_kv.data.search.resources import IndexEnvironment
from rafter_kv.resp.reply_encoding import encode
from rafter_kv.results import CommandError, LongCommand, Result
from rafter_kv.slots import slot_of
from tests.kv.data.slot_transfer.kit import Group


def words_of(line: str, *more: bytes) -> list[bytes]:
    return [*[word.encode() for word in shlex.split(line)], *more]


def blob(*numbers: float, form: str = "f") -> bytes:
    return struct.pack(f"<{len(numbers)}{form}", *numbers)


def as_client_sees(result: Result, protocol: int = 2) -> Any:
    """Return a result as lists, dicts, bytes and numbers; an error as a string."""
    reader = hiredis.Reader()
    reader.feed(encode(result, protocol))
    reply = reader.gets()
    return f"-{reply}" if isinstance(reply, Exception) else reply


class _Creeping(IndexEnvironment):
    """Its clock advances, but too slowly to suspend a search."""

    def __init__(self) -> None:
        self._seconds = itertools.count(0.0, 1e-9)

    def now_seconds(self) -> float:
        return next(self._seconds)


class Store(Groups):
    """Several groups search with tickets. `between` is called after each round of requests."""

    def __init__(self, count: int = 1, groups: list[Group] | None = None) -> None:
        LIBRARIES.load()
        self.groups = groups or [Group() for _ in range(count)]
        super().__init__(len(self.groups), False)
        host = _Creeping()
        for group in self.groups:
            group.machine.index_builder.host = host
        self.between: Callable[[], object] = lambda: None
        self.costs: list[int] = []
        """What the last search has yielded."""

    def write(self, *commands: str | list[bytes]) -> Any:
        """Apply each command in an entry of its own; return the last result."""
        for each in commands:
            command = words_of(each) if isinstance(each, str) else each
            has_key = not DATA_COMMANDS[command[0]].is_keyless
            groups = [self.groups[slot_of(command[1]) % self.count]] if has_key else self.groups
            results = [group.run(command) for group in groups]
        return results[0]

    def advance(self, milliseconds: int) -> None:
        for group in self.groups:
            group.now_ms += milliseconds

    def asking(self, requests: list[list[bytes]]) -> Incremental[list[Result]]:
        results = []
        for group, request in zip(self.groups, requests, strict=True):
            (result,) = group.machine.lookup(([request], group.now_ms)) if request else (None,)
            results.append(
                (yield from result.executed()) if isinstance(result, LongCommand) else result
            )
        between, self.between = self.between, lambda: None
        between()
        return results

    def ask(
        self, line: str | list[bytes], *more: bytes, protocol: int = 2, grants: bytes = b""
    ) -> Any:
        command = words_of(line, *more) if isinstance(line, str) else line
        work, self.costs = searching(self, command, grants, protocol), []
        try:
            while True:
                self.costs.append(next(work))
        except StopIteration as end:
            return as_client_sees(end.value, protocol)
        except CommandError as error:
            return error.line

    def keys(self, query: str, options: str = "", *more: bytes) -> Any:
        """Return the keys that a query finds in the index `i` in dialect 2, or the error."""
        head = [b"FT.SEARCH", b"i", query.encode(), b"NOCONTENT", b"DIALECT", b"2"]
        reply = self.ask([*head, *words_of(options, *more)])
        return reply if isinstance(reply, str) else [key.decode() for key in reply[1:]]

    def info(self) -> dict[bytes, Any]:
        reply: dict[bytes, Any] = self.ask("FT.INFO i", protocol=3)
        return reply

    def build(self) -> None:
        """Finish the first scan of all indexes, as the background job does."""
        for group in self.groups:
            keyspace = group.machine.databases.first
            for follower in followers_of(keyspace):
                finish(follower.catching_up(keyspace))


class Shard(IndexEnvironment):
    """Hosts the indexes of a group, with a memory limit. Each look at its clock may take a tick."""

    def __init__(self, group: Group) -> None:
        self.machine = group.machine
        self.bytes_max = 1 << 40
        self.evicts = False
        self.seconds = self.tick_seconds = 0.0
        self.reports: list[str] = []
        self._turns: list[Callable[[], None]] = []
        self._errors: list[BaseException] = []
        self._slices = Slices(self._turns.append, self._errors.append)
        self.machine.index_builder.host = self

    def free_bytes(self) -> int:
        return self.bytes_max - self.machine.used_bytes

    def makes_space(self) -> bool:
        return self.evicts

    def now_seconds(self) -> float:
        self.seconds += self.tick_seconds
        return self.seconds

    def report(self, _name: bytes, reason: str, _error: Exception | None, /) -> None:
        self.reports.append(reason)

    def rest(self, seconds: float = 0.0) -> None:
        """Let time pass, and the background job do what it can."""
        self.seconds += seconds
        for _ in range(2):
            self.machine.index_builder.rest(self.machine, self._slices)
            while self._turns:
                self._turns.pop()()
        assert not self._errors


def indexed(schema: str, *commands: str | list[bytes], count: int = 1, head: str = "") -> Store:
    """Return a store with the index `i`, after some writes."""
    store = Store(count)
    assert store.write(f"FT.CREATE i {head} SCHEMA {schema}") == "+OK"
    store.build()
    if commands:
        store.write(*commands)
    return store
