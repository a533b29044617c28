"""Data of all types, a server that offers it for backup, and stored backups."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

import pytest

from rafter_core.sessions.session import Sessions
from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.snapshots import PreparedSnapshot, write_image
from rafter_kv.tools.backup.backup_file import BackupWriter, Header, Totals
from rafter_kv.tools.backup.file_store import FileStore
from tests.kv.data.state.kit import run
from tests.kv.resp_server import RespServer, encode

LONG = b"x" * 100
COUNT = 6000
PART_BYTES = 10
LINES = (
    b"SET string a", b"RPUSH list a b", b"SADD set a b", b"HSET hash a 1 b 2", b"ZADD sorted 1 a",
    b"XADD stream 1-1 a 1", b"XGROUP|CREATE CREATE stream group 0",
)  # fmt: skip


def filled() -> Databases:
    """Return small values of all types in database 0, and large ones in database 3."""
    databases = Databases()
    for keyspace, count in ((databases.first, 3), (databases.open(3), COUNT)):
        numbers = range(count)
        run(keyspace, b"SET string %b" % (LONG * count))
        run(keyspace, b"RPUSH list " + b" ".join(b"%d%b" % (at, LONG) for at in numbers))
        run(keyspace, b"SADD set " + b" ".join(b"%d%b" % (at, LONG) for at in numbers))
        run(keyspace, b"HSET hash " + b" ".join(b"%d %b" % (at, LONG) for at in numbers))
        run(keyspace, b"ZADD sorted " + b" ".join(b"%d %d%b" % (at, at, LONG) for at in numbers))
        for number in numbers:
            run(keyspace, b"XADD stream 5-%d field %b" % (number + 1, LONG))
        run(keyspace, b"XGROUP|CREATE CREATE stream group 0")
        run(keyspace, b"XREADGROUP GROUP group me COUNT 2 STREAMS stream >")
        keyspace.set_deadline(b"hash", 5000)
    databases.scripts.use(b"name", b"return 1")
    databases.scripts.set_libraries({b"lib": b"#!lua name=lib"})
    return databases


def image(databases: Databases) -> list[bytes]:
    prepared = PreparedSnapshot(databases, Sessions(), 99, is_backup=True)
    try:
        return list(write_image(prepared))
    finally:
        prepared.close()


class ClusterServer(RespServer):
    """A cluster of nodes 1 to 3 that keeps `images`, by group, at the node that leads the group."""

    def __init__(self, images: dict[int, bytes]) -> None:
        super().__init__()
        self.images = images
        self.leaders = dict.fromkeys(images, 2)
        self.places = self.leaders
        """Where the images are."""
        self.refusals: list[bytes] = []
        """What the next transactions are answered."""
        self.stale: list[list[int]] = []
        """The groups with slots in the next replies to RAFTER.STATUS."""
        self.answered = 0
        self.kept: dict[int, bytes] = {}
        self.asked: Counter[int] = Counter()
        self.handlers |= {
            b"RAFTER.STATUS": self._status,
            b"RAFTER.NODE": lambda _: b"+OK\r\n",
            b"ACL": lambda _: b"*0\r\n",
            b"MULTI": lambda _: b"+OK\r\n",
            b"TIME": lambda _: b"+QUEUED\r\n",
            b"RAFTER.IMAGE": self._keep,
            b"EXEC": self._execute,
            b"RAFTER.IMAGEPART": self._read,
        }

    def _status(self, _: list[bytes]) -> bytes:
        owners = self.stale.pop(0) if self.stale else [*self.images]
        groups = [
            {"group": group, "leader": leader, "members": [1, 2, 3], "replicas": []}
            | {"slots": "0-1" if group in owners else ""}
            for group, leader in self.leaders.items()
        ]
        status = {"nodes": [{"incarnation": "aa"}], "shards": [], "groups": groups}
        return encode({**status, "resharding": int(owners != [*self.images])}, resp3=True)

    def _keep(self, arguments: list[bytes]) -> bytes:
        self.kept = dict.fromkeys(self.images, arguments[0]) | self.kept
        return b"+QUEUED\r\n"

    def _execute(self, _: list[bytes]) -> bytes:
        if self.refusals:
            return self.refusals.pop(0)
        self.answered = self.answered or len(self.images)
        return encode([[b"1700000000", b"123456"], self.answered], resp3=True)

    def _read(self, arguments: list[bytes]) -> bytes:
        name, (group, node, offset) = arguments[0], map(int, arguments[1:])
        self.asked[group] += 1
        if node != self.places[group] or group not in self.kept:
            return b"-NOIMAGE This node has none\r\n"
        if self.kept[group] != name:
            return b"-BUSY Another backup\r\n"
        if offset == -1:
            del self.kept[group]
            return encode([b"", 0, 1, 0], resp3=True)
        image = self.images[group]
        # At first it is not complete.
        is_complete = self.asked[group] > 3
        data = image[offset : offset + PART_BYTES] if offset >= 0 else b""
        return encode([data, len(image), int(is_complete), 7], resp3=True)


def put_backup(store: FileStore, name: str, *nodes: str) -> str:
    with store.write(name) as file:
        BackupWriter(file, Header(0, 0, "0.1.0", nodes=[*nodes])).finish(Totals(0))
    return name


@pytest.fixture(scope="module")
def images() -> dict[int, bytes]:
    whole = b"".join(image(filled()))
    return {1: whole, 2: whole}


@pytest.fixture
def server(images: dict[int, bytes], monkeypatch: pytest.MonkeyPatch) -> Iterator[ClusterServer]:
    monkeypatch.setattr("tests.kv.tools.backup.backups.PART_BYTES", 1 << 18)
    with ClusterServer(images) as running:
        yield running
