"""A replica with values so large that commands on them yield."""

from __future__ import annotations

from collections.abc import Sequence
from typing import cast

from rafter_core.sessions.batch import Batch, pack_payload
from rafter_core.state_machine import Update
from rafter_kv.data.machine.machine import BatchOutcome, KeyValueMachine
from rafter_kv.results import LongResult, Result

MEMBERS = 12 * 1024
NUMBERS = [b"%d" % number for number in range(MEMBERS)]
SHUFFLED = [b"%d" % (number * 7919 % MEMBERS) for number in range(MEMBERS)]
LATER = [b"%d" % (number + MEMBERS // 2) for number in range(MEMBERS)]


def pairs(first: Sequence[bytes], second: Sequence[bytes]) -> list[bytes]:
    return [word for pair in zip(first, second, strict=True) for word in pair]


def _place(number: int) -> tuple[bytes, ...]:
    return b"%d" % (number % 170), b"%f" % (number / MEMBERS * 80), b"%d" % number


VALUES = {
    b"s1": (b"SADD", *NUMBERS),
    b"s2": (b"SADD", *LATER),
    b"few": (b"SADD", b"1", b"nothing", b"7000"),
    b"z1": (b"ZADD", *pairs(SHUFFLED, NUMBERS)),
    b"z2": (b"ZADD", *pairs(NUMBERS, LATER)),
    b"large": (b"SADD", *(b"%d" % number for number in range(20_000))),
    b"h1": (b"HSET", *pairs(NUMBERS, SHUFFLED)),
    b"g1": (b"GEOADD", *(word for at in range(MEMBERS) for word in _place(at))),
    b"t1": (b"SET", b"\xff\0\0" * 500_000),
    b"t2": (b"SET", b"0123456789" * 140_000),
    b"t4": (b"SET", b"".join(b"%d" % (number * number) for number in range(2000))),
    b"t5": (b"SET", b"".join(b"%d" % (number * 7) for number in range(2000))),
    b"zeros": (b"SET", bytes(1_000_000)),
    b"l2": (b"RPUSH", *(b"%d" % (at * at % 9) for at in range(100_000)), b"last"),
    b"l1": (b"RPUSH", *SHUFFLED),
}


def split(text: str) -> list[str]:
    return [line for lines in text.split("\n") for line in lines.split("|") if line]


class Replica:
    """A state machine, and the log that it applies."""

    def __init__(self, command: str = "") -> None:
        """Begin with the values that a command names."""
        self.machine = KeyValueMachine()
        self.machine.may_stop = True
        self.slices: list[int] = []
        self.index = 0
        words = command.encode().split()
        for key in sorted(VALUES.keys() & words):
            name, *members = VALUES[key]
            self.run((name, key, *members))
        for key in sorted({b"x1", b"x2"} & set(words)):
            self._add_stream(key)
        self.run(*((b"SET", b"weight:%d" % number, b"%d" % (number % 9)) for number in range(999)))

    def _add_stream(self, key: bytes) -> None:
        """Make a stream with a group `g`, whose consumer `c` has nearly all entries of `x2`."""
        self.run(*((b"XADD", key, number, b"field", number) for number in NUMBERS[1:]))
        self.run((b"XGROUP|CREATE", b"CREATE", key, b"g", b"0"))
        if key == b"x2":
            reading = (b"XREADGROUP", b"GROUP", b"g", b"c", b"COUNT", b"%d" % (MEMBERS - 500))
            self.run((*reading, b"STREAMS", key, b">"))
            self.run((b"XREADGROUP", b"GROUP", b"g", b"e", b"STREAMS", key, b">"))
            self.run((b"XDEL", key, b"5001", b"6000", b"7001"))

    def entry(self, *commands: tuple[bytes, ...], is_leader: bool = True) -> Update:
        self.index += 1
        batch = Batch(1, 1, self.index, self.index, commands)
        payload = pack_payload(1_000_000, [batch])
        return Update(self.index, payload, [batch] if is_leader else None)

    def run(self, *commands: tuple[bytes, ...], is_leader: bool = True) -> list[Result]:
        """Apply an entry; return the results."""
        update = self.entry(*commands, is_leader=is_leader)
        self.slices = []
        outcomes = self.machine.update([update])
        if not outcomes:
            work = self.machine.update_incrementally(update)
            while not outcomes:
                try:
                    self.slices.append(next(work))
                except StopIteration as end:
                    outcomes = [end.value]
        (outcome,) = cast("list[list[BatchOutcome]]", outcomes)[0]
        return [each.whole() if isinstance(each, LongResult) else each for each in outcome.results]
