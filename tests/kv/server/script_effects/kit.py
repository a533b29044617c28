"""A state machine with overlays above it, without a server."""

from collections.abc import Callable, Sequence
from typing import Any, TypeVar

from rafter_core.slices import Slices, finish
from rafter_kv.data.machine.effects import begin_command, pack_effects, replay
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.state.snapshots import collection_digest
from rafter_kv.results import OK, Arguments, LongResult
from rafter_kv.server.script_effects.fiber import Fiber
from rafter_kv.server.script_effects.overlay import AppliedState, Overlay
from tests.differential.everything import Command
from tests.kv.data.state.kit import stored_values
from tests.kv.fibers import run_in
from tests.kv.random_commands import name_of

T = TypeVar("T")
NOW_MS = 1_700_000_000_000
Steps = list[tuple[int, Command]]


class Loop:
    """Runs slices when it is told to."""

    def __init__(self) -> None:
        self._callbacks: list[Callable[[], None]] = []
        self.errors: list[BaseException] = []
        self.slices = Slices(self._callbacks.append, self.errors.append)

    def run(self) -> None:
        while self._callbacks:
            self._callbacks.pop(0)()


class State:
    """The applied state of a group."""

    def __init__(self, *lines: bytes) -> None:
        self.machine = KeyValueMachine()
        for line in lines:
            self.run(line.split())

    def run(self, command: Arguments, database: int = 0) -> Any:
        result = begin_command(self.machine.databases.open(database), command, NOW_MS)
        return result.whole() if isinstance(result, LongResult) else result

    def digests(self) -> dict[tuple[int, bytes], object]:
        """Return what the state hash covers of each key. That hash takes long for few keys."""
        return {
            (number, key): (
                value if isinstance(value, bytes) else collection_digest(value, 0),
                keyspace.deadline_ms(key),
            )
            for number, keyspace in self.machine.databases.numbered()
            if keyspace.key_count
            for key, value in stored_values(keyspace).items()
        }

    def overlay(self, now_ms: int = NOW_MS) -> Overlay:
        return Overlay(AppliedState(self.machine.databases), now_ms, 7, Fiber(Loop().slices))

    def commit(self, overlay: Overlay) -> None:
        overlay.close()
        self.replay(pack_effects(overlay.now_ms, None, OK, overlay.chunks_since(0)))

    def replay(self, effects: Sequence[bytes]) -> Any:
        return finish(replay(self.machine.databases, effects, lambda _: None))


def within(overlay: Overlay, function: Callable[[], T]) -> T:
    """Run a function that uses an overlay, in a new fiber."""
    overlay.fiber = Fiber(Loop().slices)
    return run_in(overlay.fiber, function)


def steps_of(commands: Sequence[Command]) -> Steps:
    steps, database = [], 0
    for command in commands:
        if command[0] == b"SELECT":
            database = int(command[1])
        else:
            steps.append((database, (name_of(command), *command[1:])))
    return steps


CHANGES = {
    "list": "LSET list 9 x,LINSERT list BEFORE 2000 y,LPUSH list z,LREM list 0 77,RPOP list",
    "set": "SREM set 1 4000,SADD set x,SMOVE set copy 7",
    "zset": "ZINCRBY zset 3000 5,ZREM zset 9,ZADD zset 7 x,ZRANK zset 5",
    "hash": "HINCRBY hash 7 1,HDEL hash 9,HSET hash x y",
    "stream": "XREADGROUP GROUP g b COUNT 9 STREAMS stream >,XACK stream g 2,XDEL stream 5,"
    "XADD stream * f v,XCLAIM stream g a 0 3",
    "text": "SETRANGE text 70000 abc,APPEND text x,SETBIT text 9 1,BITCOUNT text",
}
