"""State machines for simulations: a correct one, and others with typical bugs."""

from __future__ import annotations

import json
import random
import sqlite3
import time
from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import Any


class Store:
    """Keeps numbers under names. A command is `name=number`; the result is the sum of all."""

    def __init__(self) -> None:
        self.numbers: dict[str, int] = {}

    def apply(self, commands: Sequence[bytes]) -> list[Any]:
        return [self.execute(*command.decode().split("=")) for command in commands]

    def execute(self, name: str, number: str) -> Any:
        self.numbers[name] = self.numbers.get(name, 0) + int(number)
        return sum(self.numbers.values())

    def query(self, question: Any) -> Any:
        return self.numbers.get(question)

    def snapshot(self) -> Iterable[bytes]:
        yield json.dumps(self.numbers, sort_keys=True).encode()

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.numbers = json.loads(b"".join(chunks))


class AnswersByNumber(Store):
    """Correct, and returns dicts with integer keys."""

    def execute(self, name: str, number: str) -> Any:
        return {super().execute(name, number): name}

    def query(self, question: Any) -> Any:
        return {len(self.numbers): question}


class ReadsClock(Store):
    """Stores when a name was written, by the clock of the node."""

    def execute(self, name: str, number: str) -> Any:
        self.numbers[f"{name} at"] = int(time.time())
        return super().execute(name, number)


class ReadsDate(Store):
    """The same, with a function that nothing can replace."""

    def execute(self, name: str, number: str) -> Any:
        self.numbers[f"{name} at"] = datetime.now().microsecond
        return super().execute(name, number)


class DrawsNumber(Store):
    """Assigns random numbers to names."""

    def execute(self, name: str, number: str) -> Any:
        return super().execute(name, str(random.randint(1, 1000)))


class IteratesSet(Store):
    """Has the first name of a set win."""

    def execute(self, name: str, number: str) -> Any:
        super().execute(name, number)
        # Other names for each command: two processes may agree on the first of a single set.
        # Sorted, since the order of insertion changes with a snapshot, and that is another fault.
        return next(iter({f"{each} {number}" for each in sorted(self.numbers)}))


class WritesSet(Store):
    """Serializes a correct state in an undefined order."""

    def snapshot(self) -> Iterable[bytes]:
        yield json.dumps({name: self.numbers[name] for name in {*self.numbers}}).encode()


class LosesUpdate(Store):
    """Reads once and writes several times: of commands that come together the last one wins."""

    def apply(self, commands: Sequence[bytes]) -> list[Any]:
        before = dict(self.numbers)
        for command in commands:
            name, number = command.decode().split("=")
            self.numbers[name] = before.get(name, 0) + int(number)
        return [None] * len(commands)


class ForgetsCount(Store):
    """Counts the commands, and leaves the count out of the snapshot."""

    def __init__(self) -> None:
        super().__init__()
        self.count = 0

    def execute(self, name: str, number: str) -> Any:
        self.count += 1
        super().execute(name, number)
        return self.count


class ForgetsAnswer(ForgetsCount):
    """Exposes the count only through queries."""

    def execute(self, name: str, number: str) -> Any:
        super().execute(name, number)
        return True

    def query(self, question: Any) -> Any:
        return self.count


class SharesState(Store):
    """Has one dictionary for all machines of a process."""

    shared: dict[str, int] = {}  # noqa: RUF012 - that is the fault

    def __init__(self) -> None:
        self.numbers = self.shared


class Raises(Store):
    """Cannot execute a certain command."""

    def execute(self, name: str, number: str) -> Any:
        if number == "7":
            raise LookupError("seven")
        return super().execute(name, number)


class ChangesInQuery(Store):
    """Modifies its state in queries."""

    def query(self, question: Any) -> Any:
        self.numbers["asked"] = self.numbers.get("asked", 0) + 1
        return None


class Live:
    """A `Capture` that holds nothing still."""

    def __init__(self, numbers: dict[str, int]) -> None:
        self.numbers = numbers

    def chunks(self) -> Iterable[bytes]:
        yield json.dumps(self.numbers, sort_keys=True).encode()

    def close(self) -> None:
        pass


class CapturesLive(Store):
    """Snapshots its live state while that changes."""

    def snapshot(self) -> Any:
        return Live(self.numbers)


def commands(draw: random.Random) -> bytes:
    return f"{draw.choice(['ada', 'bob', 'cyd', 'dan', 'eve'])}={draw.randint(1, 9)}".encode()


def questions(draw: random.Random) -> str:
    return draw.choice(["ada", "bob"])


class Notes:
    """Keeps commands in an SQLite database, whose file has other bytes after a restore."""

    def __init__(self) -> None:
        self.database = sqlite3.connect(":memory:", check_same_thread=False, isolation_level=None)
        self.database.executescript(
            "CREATE TABLE applied (position INTEGER); INSERT INTO applied VALUES (0);"
            "CREATE TABLE notes (id INTEGER PRIMARY KEY, text TEXT)"
        )

    def applied_index(self) -> int:
        index: int = self.database.execute("SELECT position FROM applied").fetchone()[0]
        return index

    def apply_at(self, index: int, commands: Sequence[bytes]) -> list[Any]:
        self.database.execute("BEGIN")
        insert = "INSERT INTO notes (text) VALUES (?)"
        results = [self.database.execute(insert, (command,)).lastrowid for command in commands]
        self.database.execute("UPDATE applied SET position = ?", (index,))
        self.database.execute("COMMIT")
        return results

    def query(self, question: Any) -> Any:
        return self.database.execute("SELECT count(*) FROM notes").fetchone()[0]

    def snapshot(self) -> Iterable[bytes]:
        yield self.database.serialize()

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.database.deserialize(b"".join(chunks))

    def comparable(self) -> object:
        return self.applied_index(), self.database.execute("SELECT * FROM notes").fetchall()

    def close(self) -> None:
        self.database.close()
