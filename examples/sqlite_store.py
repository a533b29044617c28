"""A replicated SQLite database on three nodes: `python sqlite_store.py`.

Each node stores the index of the last command in the same transaction as the data, so a restart
continues from there. All nodes need the same version of SQLite.
"""

import asyncio
import hashlib
import json
import os
import sqlite3
import sys
import threading
from contextlib import closing
from pathlib import Path

from rafterd import Node, NodeConfig

PEERS = {1: "127.0.0.1:22851", 2: "127.0.0.1:22861", 3: "127.0.0.1:22871"}
NONDETERMINISTIC = {
    "random", "randomblob", "date", "time", "datetime", "julianday", "strftime", "unixepoch",
    "timediff", "current_date", "current_time", "current_timestamp", "last_insert_rowid", "changes",
    "total_changes", "sqlite_version",
}  # fmt: skip
# These would end our transaction, or create state that snapshots do not contain.
FORBIDDEN = {
    sqlite3.SQLITE_TRANSACTION, sqlite3.SQLITE_SAVEPOINT, sqlite3.SQLITE_PRAGMA,
    sqlite3.SQLITE_ATTACH, sqlite3.SQLITE_CREATE_VTABLE, sqlite3.SQLITE_CREATE_TEMP_TRIGGER,
}  # fmt: skip
LOCAL_FAULTS = ("SQLITE_IOERR", "SQLITE_CORRUPT", "SQLITE_BUSY", "SQLITE_CANTOPEN")
STEPS_MAX = 20_000_000
BYTES_MAX = 16 << 20


def authorize(action, first, second, database, _trigger):
    is_table = action not in (sqlite3.SQLITE_READ, sqlite3.SQLITE_UPDATE)
    is_ours = first == "applied" or (second == "applied" and is_table)
    is_temporary = action == sqlite3.SQLITE_INSERT and database == "temp"
    is_random = action == sqlite3.SQLITE_FUNCTION and second.lower() in NONDETERMINISTIC
    is_refused = action in FORBIDDEN or is_ours or is_temporary or is_random
    return sqlite3.SQLITE_DENY if is_refused else sqlite3.SQLITE_OK


def refuse(*_):
    raise ValueError("the result would differ between nodes")


class Copy:
    """A `Capture`: its read transaction keeps one state, while commands continue."""

    def __init__(self, path):
        self.path = path.with_suffix(".copy")
        self.lock = threading.Lock()
        self.source = sqlite3.connect(path, check_same_thread=False, isolation_level=None)
        self.source.execute("BEGIN")
        self.source.execute("SELECT position FROM applied").fetchall()

    def chunks(self):
        self.path.unlink(missing_ok=True)  # a crash may have left it
        try:
            with self.lock, closing(self.source), closing(sqlite3.connect(self.path)) as target:
                target.executescript("PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF")
                self.source.backup(target)
            with self.path.open("rb") as file:
                while chunk := file.read(256 << 10):
                    yield chunk
        finally:
            self.path.unlink(missing_ok=True)

    def close(self):
        with self.lock:
            self.source.close()


class Database:
    """Executes SQL statements. A command is the JSON of a statement and its parameters."""

    def __init__(self, path):
        self.path = path
        self.copy = None
        self.connection = self.connect()

    def connect(self):
        # Without a statement cache, each statement counts its steps from zero.
        connection = sqlite3.connect(
            self.path, check_same_thread=False, isolation_level=None, cached_statements=0
        )
        connection.executescript("""
            -- Only COMMIT writes, so a full disk is never taken for the error of a statement.
            PRAGMA journal_mode = WAL; PRAGMA cache_spill = OFF; PRAGMA temp_store = MEMORY;
            CREATE TABLE IF NOT EXISTS applied (only INTEGER PRIMARY KEY, position);
            INSERT OR IGNORE INTO applied VALUES (1, 0);
        """)
        for name in NONDETERMINISTIC:  # column defaults bypass the authorizer
            connection.create_function(name, -1, refuse)
        return connection

    def applied_index(self):
        return self.connection.execute("SELECT position FROM applied").fetchone()[0]

    def apply_at(self, index, commands):
        results, aborted = [], {}
        self.connection.execute("BEGIN IMMEDIATE")
        while (at := len(results)) < len(commands):
            results.append(aborted.get(at) or self.execute(commands[at]))
            if not self.connection.in_transaction:  # as after INSERT OR ROLLBACK: redo the others
                aborted[at], results = results[at], []
                self.connection.execute("BEGIN IMMEDIATE")
        self.connection.execute("UPDATE applied SET position = ?", (index,))
        self.connection.execute("COMMIT")
        return results

    def execute(self, command):
        """Return rows or an error message, the same on every node."""
        self.connection.execute("SAVEPOINT command")
        try:
            return self.rows(*json.loads(command))
        except (sqlite3.Error, ValueError, TypeError, OverflowError, RecursionError) as error:
            if getattr(error, "sqlite_errorname", "").startswith(LOCAL_FAULTS):
                raise  # the other nodes have executed it, so this replica must stop
            if self.connection.in_transaction:
                self.connection.execute("ROLLBACK TO command")
            return str(error) or "failed"
        finally:
            if self.connection.in_transaction:
                self.connection.execute("RELEASE command")

    def rows(self, statement, parameters=()):
        connection, cursor, rows, size = self.connection, self.connection.cursor(), [], 0
        connection.set_authorizer(authorize)
        connection.set_progress_handler(lambda: True, STEPS_MAX)
        connection.setlimit(sqlite3.SQLITE_LIMIT_LENGTH, BYTES_MAX)
        try:
            for row in cursor.execute(statement, parameters):
                rows.append(list(row))
                size += 64 + len(repr(row))
                if size > BYTES_MAX:
                    raise ValueError("the result is too large")
        finally:
            cursor.close()
            connection.set_authorizer(None)
            connection.set_progress_handler(None, 0)
        return rows

    def query(self, question):
        self.connection.execute("PRAGMA query_only = 1")
        try:
            return self.rows(*question)
        finally:
            self.connection.execute("PRAGMA query_only = 0")

    def digest(self):
        digest = hashlib.sha256()
        for line in self.connection.iterdump():
            digest.update(line.encode())
        return digest.digest()

    def reset(self):
        self.restore([])

    def snapshot(self):
        self.copy = Copy(self.path)
        return self.copy

    def restore(self, chunks):
        received = self.path.with_suffix(".received")
        with received.open("wb") as file:
            file.writelines(chunks)
            file.flush()
            os.fsync(file.fileno())
        self.close()
        received.replace(self.path)  # a crash leaves the old state or the new one, whole
        self.connection = self.connect()

    def close(self):
        if self.copy:  # only the last connection removes the WAL, which no other file may inherit
            self.copy.close()
        self.connection.close()


async def run(me):
    directory = Path(f"data/sqlite-{me}")
    directory.mkdir(parents=True, exist_ok=True)
    config = NodeConfig(node_id=me, peers=PEERS, data=directory / "rafter")
    async with Node(config) as node:
        path = directory / "store.sqlite"
        group = await node.create_group(1, lambda: Database(path), threaded=True)

        async def execute(statement, *parameters):
            return await group.propose(json.dumps([statement, parameters]).encode(), timeout=30)

        await execute("CREATE TABLE IF NOT EXISTS notes (node INTEGER, text TEXT)")
        await execute("INSERT INTO notes VALUES (?, ?)", me, f"hello from node {me}")
        writers = ["SELECT DISTINCT node FROM notes ORDER BY node"]
        while len(await group.read(writers)) < len(PEERS):
            await asyncio.sleep(0.1)  # the others are about to write theirs
        print(f"node {me} reads notes of:", await group.read(writers))
        await asyncio.sleep(1)  # two nodes are needed by one that still reads


async def main(nodes):
    await asyncio.gather(*(run(node) for node in nodes))


if __name__ == "__main__":
    asyncio.run(main([int(node) for node in sys.argv[1:]] or PEERS))
