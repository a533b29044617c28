"""A state machine whose commands are written as in a shell."""

from rafter_core.sessions.batch import Batch, pack_payload
from rafter_core.state_machine import Update
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.state.scripts import script_name
from rafter_kv.results import Result
from tests.kv.differential import canonical_name

NOW_MS = 1_700_000_000_123


class Group:
    """A group of replicas. All apply the same log, and must come to the same state.

    The first is the leader.
    """

    def __init__(self, replicas: int = 1) -> None:
        self.machines = [KeyValueMachine() for _ in range(replicas)]
        self.index = 0

    def run(self, *command: bytes | str | int) -> Result:
        """Execute a command at all replicas; return what the first has answered."""
        words = [word if isinstance(word, bytes) else str(word).encode() for word in command]
        words[0] = canonical_name(words)
        if not DATA_COMMANDS[words[0]].is_write:
            (read,) = self.machines[0].lookup(([words], NOW_MS))
            return read
        return self.write(words)[0]

    def write(self, *commands: list[bytes]) -> list[Result]:
        """Execute commands as one batch of the log; return what all replicas have answered."""
        self.index += 1
        batch = Batch(1, 7, self.index, self.index, commands)
        payload = pack_payload(NOW_MS, [batch])
        results = []
        for machine in self.machines:
            context = [batch] if machine is self.machines[0] else None
            (outcomes,) = machine.update([Update(self.index, payload, context)])
            assert isinstance(outcomes, list)
            results.append(outcomes[0].results)
        assert len({machine.hash() for machine in self.machines}) == 1
        assert all(result == results[0] for result in results)
        first: list[Result] = results[0]
        return first

    def eval(self, script: str, *keys: str, arguments: tuple[str, ...] = ()) -> Result:
        """Execute a script."""
        return self.run("EVAL", script, len(keys), *keys, *arguments)


def error(text: str, script: str, line: int = 1) -> str:
    """Return the error line of a script."""
    return f"-{text} script: {script_name(script.encode()).decode()}, on @user_script:{line}."
