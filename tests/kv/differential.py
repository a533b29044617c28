"""Run the same commands in our state machine and in a real redis-server, and compare replies.

`Pair.run` compares each reply in RESP2 and RESP3, as `tests.differential.replies` says.
"""

import contextlib
from collections.abc import Iterator, Sequence
from pathlib import Path

from rafter_core.sessions.batch import Batch, pack_payload
from rafter_core.state_machine import Update
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.state.databases import DATABASE_PREFIXES
from rafter_kv.resp.reply_encoding import encode
from rafter_kv.results import LongResult, Result
from tests.differential.replies import are_alike
from tests.differential.trees import parse
from tests.support.raw_client import RawClient
from tests.support.redis_server import running_redis_port


class Pair:
    """Our machine and two real servers in the same state, one for each protocol.

    Commands that Redis 7.0 lacks or answers randomly need separate tests.
    """

    def __init__(self, ports: tuple[int, int]) -> None:
        self.machine = KeyValueMachine()
        self.clients = RawClient(ports[0]), RawClient(ports[1])
        self.clients[1].command(b"HELLO", b"3")
        self._index = 0
        self.now_ms = 1_700_000_000_000

    def close(self) -> None:
        for client in self.clients:
            client.socket.close()

    def clear(self) -> None:
        self.machine = KeyValueMachine()
        self._index = 0
        for client in self.clients:
            client.command(b"FLUSHALL")

    def ours(self, command: Sequence[bytes]) -> Result:
        """Execute one command as the apply loop and the look-ups do."""
        at = command[0] in DATABASE_PREFIXES
        command = (*command[:at], canonical_name(command[at:]), *command[at + 1 :])
        if DATA_COMMANDS[command[at]].is_write:
            self._index += 1
            batch = Batch(1, 7, self._index, self._index, [command])
            payload = pack_payload(self.now_ms, [batch])
            (outcomes,) = self.machine.update([Update(self._index, payload, None)])
            assert isinstance(outcomes, list)
            result: Result = outcomes[0].results[0]
        else:
            (result,) = self.machine.lookup(([command], self.now_ms))
        return result.whole() if isinstance(result, LongResult) else result

    def theirs(self, command: Sequence[bytes]) -> bytes:
        """Execute one command in the real server alone; return the text of its reply."""
        _, text = parse(self.clients[0].command(*command))
        assert isinstance(text, bytes)
        return text

    def run(self, commands: Sequence[Sequence[bytes]]) -> None:
        """Execute commands one after the other, and compare what each is answered."""
        for command in commands:
            result = self.ours(command)
            for protocol, client in enumerate(self.clients, 2):
                expected, found = client.command(*command), encode(result, protocol)
                assert are_alike(command, found, expected), (
                    f"RESP{protocol} {command}: {found!r} and not {expected!r}"
                )


def canonical_name(command: Sequence[bytes]) -> bytes:
    """Return the name under which the machine knows a command: that of the subcommand, if any."""
    name = command[0].upper()
    return name if name in DATA_COMMANDS else name + b"|" + command[1].upper()


@contextlib.contextmanager
def running_pair(directory: Path) -> Iterator[Pair]:
    """Run redis-servers beside our machine for the length of the block."""
    with (
        running_redis_port(directory) as first,
        running_redis_port(directory) as second,
        contextlib.closing(Pair((first, second))) as pair,
    ):
        yield pair
