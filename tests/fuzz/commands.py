"""Fuzz the data commands as replicas apply them, under a memory cap.

    python -m tests.fuzz.commands [--logs 2000] [--seed N]

Valid commands get extreme arguments, and are logged as in MULTI, so reads are applied too. No entry
may raise or hang, each result must be sendable, and a snapshot must restore the same state.
"""

import argparse
import faulthandler
import random
import resource
import sys
import traceback
from collections.abc import Iterator, Sequence

import msgpack

from rafter_core.sessions.batch import Batch, pack_payload
from rafter_core.state_machine import Update
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.machine.steps import TOGETHER, keys_of
from rafter_kv.resp.reply_encoding import encode
from rafter_kv.results import LongResult, Result
from tests.differential.everything import CONTAINERS, Commands
from tests.fuzz.command_examples import EXAMPLES, EXTREMES
from tests.fuzz.redis_formats import body_seeds
from tests.kv.data.rdb.kit import sealed

ADDRESS_SPACE_BYTES = 2 << 30
HANG_SECONDS = 60
NOW_MS = 1_700_000_000_000
PATCHES = (
    b"\0", b"\x01", b"\xff", b"\xfe", b"\xfd", b"\x7f", b"\xff" * 8, b"\0" * 7 + b"\x80",
    b"\xff" * 7 + b"\x7f", b"\x81" + b"\xff" * 8, b"\x81\x7f" + b"\xff" * 7, b"\xf8\x7f", b"nan",
)  # fmt: skip


class Follower:
    """A state machine whose session keeps recent results, so that snapshots contain them."""

    def __init__(self) -> None:
        self.machine = KeyValueMachine()
        self.log: list[Sequence[bytes]] = []

    def apply(self, *words: bytes) -> Result:
        """Apply a command in a transaction, unless a connection would refuse it."""
        name = words[0].upper()
        if name in CONTAINERS and len(words) > 1:
            name += b"|" + words[1].upper()
        spec = DATA_COMMANDS.get(name)
        if not (spec and spec.operation and spec.accepts(len(words))) or spec.group == "scripting":
            return None
        self.log.append((name, *words[1:]))
        keys_of(self.log[-1:])
        index = len(self.log)
        batch = Batch(1, 1, index, max(1, index - 16), [(TOGETHER,), self.log[-1]])
        (outcomes,) = self.machine.update(
            [Update(index, pack_payload(NOW_MS + index, [batch]), None)]
        )
        assert isinstance(outcomes, list)
        result: Result = outcomes[0].results[1] if outcomes[0].results else None
        result = result.whole() if isinstance(result, LongResult) else result
        for protocol in (2, 3):
            encode(msgpack.unpackb(msgpack.packb(result)), protocol)
        return result

    def check_snapshot(self) -> None:
        """Go on with a machine that is restored from a snapshot."""
        restored = KeyValueMachine()
        restored.recover_from_snapshot(self.machine.save_snapshot(self.machine.prepare_snapshot()))
        assert restored.hash() == self.machine.hash()
        self.machine = restored


def _mutated(command: Sequence[bytes], generator: random.Random) -> list[bytes]:
    words = [*command]
    for at, word in enumerate(words[1:], 1):
        if generator.random() < (0.01 if word[:1].isalpha() else 0.25):
            words[at] = generator.choice(generator.choice(EXTREMES))
    if generator.random() < 0.05:
        del words[generator.randint(1, len(words)) :]
    return words


def _damaged(data: bytes, generator: random.Random) -> bytes:
    at = generator.randrange(len(data) + 1)
    patch = generator.choice((*PATCHES, generator.randbytes(1)))
    return data[:at] + patch + data[at + generator.choice((1, len(patch))) :]


def _of_one_type(
    follower: Follower, bodies: list[bytes], generator: random.Random
) -> Iterator[Sequence[bytes]]:
    """Yield commands on the key `k`, which is now and then restored from a damaged payload."""
    setup, *examples = generator.choice(EXAMPLES).split(";")
    yield from (line.encode().split() for line in setup.split("&"))
    for _ in range(40):
        yield _mutated(generator.choice(examples).encode().split(), generator)
        if generator.random() < 0.1:
            own = follower.apply(b"DUMP", b"k")
            body = own[:-10] if isinstance(own, bytes) else generator.choice(bodies)
            yield b"RESTORE", b"k", b"0", sealed(_damaged(body, generator)), b"REPLACE"
    yield b"RESTORE", b"other", b"0", sealed(_damaged(generator.choice(bodies), generator))


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.fuzz.commands")
    parser.add_argument("--logs", type=int, default=2000, help="of about 50 commands each")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    parser.add_argument("--mixed", action="store_true", help="mutate the differential tests' lists")
    options = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_AS, (ADDRESS_SPACE_BYTES, ADDRESS_SPACE_BYTES))
    faulthandler.enable()
    sys.stderr.write(f"seed {options.seed}\n")
    bodies = body_seeds(random.Random(0))
    mixed = Commands(options.seed) if options.mixed else None
    failures = set()
    for seed in range(options.seed, options.seed + options.logs):
        faulthandler.dump_traceback_later(HANG_SECONDS, exit=True)
        follower, generator = Follower(), random.Random(seed)
        commands = _of_one_type(follower, bodies, generator)
        if mixed is not None:
            commands = (_mutated(command, generator) for command in mixed.next_list())
        try:
            for number, command in enumerate(commands):
                follower.apply(*command)
                if number % 16 == 15:
                    follower.check_snapshot()
            follower.check_snapshot()
        except Exception as error:  # noqa: BLE001 - each kind is reported once
            frames = traceback.extract_tb(error.__traceback__)
            kind = str(frames[-2:]), len(frames) < 5 and follower.log[-1][0]
            if kind not in failures:
                failures.add(kind)
                sys.stderr.write(f"seed {seed}: {[word[:40] for word in follower.log[-1]]}\n")
                traceback.print_exc(-4)
    sys.exit(bool(failures))


if __name__ == "__main__":
    main()
