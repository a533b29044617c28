"""The leader of a group with its script service, in virtual time."""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Any

from rafter_core.sessions.batch import Batch
from rafter_core.slices import Slices, finish
from rafter_core.state_machine import Update
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.machine.steps import TOGETHER
from rafter_kv.data.script_requests import CALL, OPEN, PREPARED, RUN
from rafter_kv.server.front_end.in_flight.transaction_lanes import TransactionLanes
from rafterd.kv_service.leader.script_service import ScriptService
from rafterd.multiraft.routing.requests import ReplyStatus, Request
from tests.daemon.fakes import reraise, script_environment
from tests.daemon.service_bench import DONE, Bench

Command = str | list[bytes]
COORDINATOR = (4, 0)
NOW_MS = 1_000_000
"""The wall-clock time at the start."""
COUNTING = "local n = (redis.call('GET', 'k') or 0) + 1 redis.call('SET', 'k', n) return n"
PAUSING = "for _ = 1, 5000 do redis.call('GET', 'other') end "


def script(source: str, name: bytes = b"EVAL") -> list[bytes]:
    """Return a script that declares no keys, as a router sends it."""
    return [RUN, b"", name, source.encode(), b"0"]


class _Numbers(TransactionLanes):
    def __init__(self) -> None:
        super().__init__()
        self._random = random.Random(1)

    def new_number(self) -> int:
        return self._random.getrandbits(63) | 1


class ScriptBench(Bench):
    """Suspended fibers continue only in `resume` and `settle`."""

    def __init__(self, **config: Any) -> None:
        super().__init__(**config)
        self._turns: list[Callable[[], None]] = []
        self._sent: dict[str, tuple[Batch, int, tuple[int, int]]] = {}
        self.fibers = Slices(self._turns.append, reraise)
        self.environment = script_environment(_Numbers(), self.fibers, lambda: self.now_seconds, 2)
        self.scripts = ScriptService(
            self.service,
            self.replica,
            self.environment,
            lambda _: True,
            self.scheduler,
            self.fibers,
        )
        self.service.scripts = self.scripts
        self.tokens: dict[int, bytes] = {}
        """By transaction, the last token of its workspace."""
        self.lead()

    def send(
        self,
        name: str,
        *commands: Command,
        origin: tuple[int, int] = (2, 0),
        sequence: int | None = None,
    ) -> None:
        """Submit writes with the next sequence or the given one; with sequence 0, reads."""
        words = [each.encode().split() if isinstance(each, str) else each for each in commands]
        if sequence is None:
            sequence = self._sequences[origin] = self._sequences.get(origin, 0) + 1
        batch = Batch(1, origin[0], sequence, 1, words, None if sequence else [])
        ticket = len(self._names) + 1
        self._names[ticket], self._sent[name] = name, (batch, ticket, origin)
        self.service.submit(Request(batch, ticket, 1, origin))

    def resend(self, name: str) -> None:
        """Submit the second attempt of a request."""
        batch, ticket, origin = self._sent[name]
        self.service.submit(Request(batch, ticket, 2, origin))

    def resume(self) -> None:
        """Run one iteration of the loop."""
        if self._turns:
            self._turns.pop()()
        self.turn()

    def settle(self) -> dict[str, Any]:
        """Run until nothing is left to do; return the last result of each answer, or its status."""
        self.run()
        answers, self.answers = self.answers, []
        executed = (DONE, ReplyStatus.DUPLICATE)
        return {
            name: reply.results[-1] if reply.status in executed else reply.status
            for name, reply in answers
            if reply.results or reply.status not in executed
        }

    def run(self) -> None:
        """Run until nothing is left to do, and keep the answers."""
        for _ in range(1000):
            self.resume()
            self.acknowledge()
            self.echo()
            if not (self._turns or self.service.in_flight):
                return
        raise AssertionError("the work does not end")

    def wait(self, seconds: float) -> None:
        """Let time pass, and run the timers."""
        self.now_seconds += seconds
        self.scheduler.pass_time()

    def reelect(self) -> None:
        """Lose the leadership, and with it all that is not in the log; then win it again."""
        self.depose()
        self.messages.clear()
        self.lead()

    def check_follower(self) -> None:
        """Check that the log holds no script to run, and leads to the leader's state."""
        follower = KeyValueMachine()
        for entry in self.storage.entries(1, self.storage.last_index() + 1, 1 << 40):
            if entry.payload:
                assert RUN not in entry.payload
                finish(follower.update_incrementally(Update(entry.index, entry.payload, None)))
        assert follower.hash() == self.machine.hash()

    # The requests of a coordinator.

    def direct(self, name: str, *commands: Command) -> None:
        """Submit a request that bypasses the queue."""
        self.send(name, *commands, origin=COORDINATOR, sequence=0)

    def open(self, number: int, *keys: bytes) -> None:
        """Open a workspace whose keys are free."""
        self.direct("open", [OPEN, b"%d" % number, b"0", b"0", *keys])
        self.tokens[number] = b"%d" % self.answers.pop()[1].results[0][0]

    def begin_call(self, number: int, *commands: Command) -> None:
        """Submit commands to a workspace."""
        header = [CALL, b"%d" % number, self.tokens[number], b"0", b"%d" % NOW_MS, b"0"]
        self.direct("call", header, *commands)

    def call(self, number: int, *commands: Command) -> Any:
        """Return the last result of commands that need not wait."""
        self.begin_call(number, *commands)
        results = self.answers.pop()[1].results
        if isinstance(results[0], list):
            self.tokens[number] = b"%d" % results[0][0]
        return results[-1]

    def prepare(self, step: str) -> None:
        """Submit a HOLD or a DECIDE for the effects of a workspace."""
        token = self.tokens[int(step.split()[1])]
        self.send("step", [TOGETHER], step, [PREPARED, token], origin=COORDINATOR)


COUNT = script(COUNTING)


SLOW_COUNT = script(PAUSING + COUNTING)


def evaluating(command: list[bytes]) -> ScriptBench:
    bench = ScriptBench()
    bench.send("long", command)
    bench.turn()
    assert bench.scripts.is_evaluating
    return bench
