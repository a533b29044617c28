"""State machines of a program, in memory and on disk."""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Iterable, Sequence
from pathlib import Path


class Counter:
    def __init__(self) -> None:
        self.value = 0
        self.commands = 0

    def apply(self, commands: Sequence[bytes]) -> list[int]:
        results = []
        for command in commands:
            self.value += int(command)
            self.commands += 1
            results.append(self.value)
        return results

    def query(self, question: object) -> int:
        assert question in ("value", "commands")
        return self.value if question == "value" else self.commands

    def snapshot(self) -> Iterable[bytes]:
        yield json.dumps([self.value, self.commands]).encode()

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.value, self.commands = json.loads(b"".join(chunks))


class Ledger:
    """Keeps its commands in an SQLite database, together with the index."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self.calls: list[int] = []
        self.is_closed = False
        self._database = self._open()

    def _open(self) -> sqlite3.Connection:
        database = sqlite3.connect(self._path, check_same_thread=False)
        database.execute("CREATE TABLE IF NOT EXISTS entries (position INTEGER PRIMARY KEY, text)")
        database.execute("CREATE TABLE IF NOT EXISTS applied (position INTEGER)")
        database.commit()
        return database

    def applied_index(self) -> int:
        row = self._database.execute("SELECT max(position) FROM applied").fetchone()
        return row[0] or 0

    def apply_at(self, index: int, commands: Sequence[bytes]) -> list[int]:
        self.calls.append(index)
        with self._database as database:
            rows = [
                database.execute("INSERT INTO entries (text) VALUES (?)", (command,)).lastrowid
                for command in commands
            ]
            database.execute("INSERT INTO applied VALUES (?)", (index,))
        return [row or 0 for row in rows]

    def query(self, question: object) -> list[bytes]:
        return [row[0] for row in self._database.execute("SELECT text FROM entries ORDER BY 1")]

    def snapshot(self) -> Iterable[bytes]:
        self._database.commit()
        return [self._database.serialize()]

    def restore(self, chunks: Iterable[bytes]) -> None:
        self._database.close()
        self._path.write_bytes(b"".join(chunks))
        self._database = self._open()

    def close(self) -> None:
        self._database.close()
        self.is_closed = True


class Digested(Counter):
    def digest(self):
        return self.value
