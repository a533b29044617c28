from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

import pytest

from rafter_kv.client.client import Client
from rafter_kv.client.connection import (
    Endpoint,
    RafterError,
    ServerError,
    Unavailable,
    UnknownOutcome,
)
from rafter_kv.data.rdb.file_reader import Entry
from rafter_kv.data.rdb.values import ListData
from rafter_kv.tools.importing import importer, spreading
from rafter_kv.tools.importing.importer import ImportCounts, Importer
from tests.kv.tools.importing.imports import entry

Reply = Callable[[list[bytes]], object]


class _Cluster(Client):
    """A client whose commands all arrive, in the order of the calls; `reply` answers them.

    Unless it `loads`, it is of a version without RAFTER.LOAD.
    """

    def __init__(
        self, database: int, commands: list[list[bytes]], reply: Reply, loads: bool
    ) -> None:
        super().__init__([Endpoint("nowhere.invalid", 1)])
        self.database = database
        self.commands = commands
        self.reply = reply
        self.loads = loads

    def call(self, *arguments: bytes | str | int, read_only: bool | None = None) -> object:
        (reply,) = self.call_many([arguments])
        if isinstance(reply, RafterError):
            raise reply
        return reply

    def call_many(self, commands: Sequence[Sequence[bytes | str | int]]) -> list[object]:
        if not self.loads and commands[0][0] in (b"RAFTER.LOAD", b"RAFTER.LOADNX"):
            return [ServerError("ERR unknown command")] * len(commands)
        texts = [[b"%d" % self.database, *map(_text, command)] for command in commands]
        self.commands += texts
        return [self.reply(command[1:]) for command in texts]


def _text(argument: bytes | str | int) -> bytes:
    return argument if isinstance(argument, bytes) else str(argument).encode()


def run(
    entries: Sequence[tuple[int, Entry]],
    reply: Reply,
    *,
    replace: bool = False,
    loads: bool = False,
) -> tuple[ImportCounts, list[list[bytes]]]:
    """Import entries; return what became of them and the commands with their databases."""
    commands: list[list[bytes]] = []

    def connect(database: int) -> Client:
        return _Cluster(database, commands, reply, loads)

    with Importer(connect, replace=replace) as running:
        for database, each in entries:
            running.add(each, database)
        running.finish()
    return running.outcome, commands


@pytest.fixture(autouse=True)
def _impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(importer, "_PAUSE_SECONDS", 0.0)
    monkeypatch.setattr(spreading, "POLL_SECONDS", 0.0)


def failing(errors: Sequence[object]) -> Reply:
    """Answer the first commands with errors, one each, and then OK."""
    left: Iterator[object] = iter(errors)
    return lambda _: next(left, b"OK")


@pytest.mark.slow
def test_each_key_arrives_once_in_its_database() -> None:
    entries = [(number % 3, entry(b"%d" % number)) for number in range(2000)]
    outcome, commands = run(entries, lambda _: b"OK")
    assert outcome == ImportCounts(imported=2000)
    expected = {(b"%d" % (number % 3), b"%d" % number) for number in range(2000)}
    assert {(command[0], command[2]) for command in commands} == expected
    assert len(commands) == 2000


def test_replies_report_the_outcome_for_each_key() -> None:
    replies = [b"OK", None, ServerError("BUSYKEY Target key name already exists."), b"OK"]
    replies.append(ServerError("ERR Bad data format"))
    outcome, _ = run([(0, entry(b"%d" % at)) for at in range(5)], failing(replies))
    assert outcome == ImportCounts(2, 2, 1, [(b"4", "ERR Bad data format")])


def test_only_unexecuted_or_uncertain_commands_are_resent() -> None:
    errors = [Unavailable("TRYAGAIN"), UnknownOutcome("TIMEOUT"), b"OK", ServerError("BUSY now")]
    outcome, commands = run([(0, entry(b"%d" % at)) for at in range(4)], failing(errors))
    assert outcome == ImportCounts(imported=4)
    assert [command[2] for command in commands] == [b"0", b"1", b"2", b"3", b"0", b"1", b"3"]


def test_a_stalled_import_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(importer, "PATIENCE_SECONDS", 0.0)
    with pytest.raises(Unavailable, match="no leader"):
        run([(0, entry(b"k"))], lambda _: Unavailable("CLUSTERDOWN no leader"))


def test_an_error_that_all_keys_would_meet_ends_the_import() -> None:
    with pytest.raises(ServerError, match="OOM"):
        run([(0, entry(b"k"))], lambda _: ServerError("OOM command not allowed"))


def test_short_keys_share_commands() -> None:
    entries = [(number // 2500, entry(b"%d" % number)) for number in range(5000)]
    entries.insert(7, (0, entry(b"long", bytes(9000))))
    outcome, commands = run(
        entries, lambda words: [1] * (len(words) // 3) if b"." in words[0] else b"OK", loads=True
    )
    assert outcome == ImportCounts(imported=5001)
    assert [each[1:3] for each in commands if each[1] != b"RAFTER.LOADNX"] == [[b"SET", b"long"]]
    loaded = [(int(each[0]), key) for each in commands if each[1] != b"SET" for key in each[2::3]]
    assert sorted(loaded) == sorted((at, each.key) for at, each in entries if each.key != b"long")
    assert len(commands) < 70


def test_a_short_key_that_is_refused_is_sent_alone_for_the_reason() -> None:
    entries = [(0, entry(key, expires_ms=9)) for key in (b"a", b"b", b"c")]
    outcome, commands = run(entries, failing([[1, -1, 0], ServerError("ERR no")]), loads=True)
    assert outcome == ImportCounts(1, 1, 1, [(b"b", "ERR no")])
    assert commands[1:] == [[b"0", b"SET", b"b", b"value", b"NX", b"PXAT", b"9"]]


@pytest.mark.parametrize(
    ("error", "tries_again"),
    [
        (UnknownOutcome("TIMEOUT"), True),
        (Unavailable("TRYAGAIN"), True),
        (ServerError("BUSY now"), True),
        (ServerError("OOM command not allowed"), True),
        (ServerError("NOPERM User has no permissions to run the command"), False),
        (ServerError("ERR it needs feature level 8"), False),
    ],
)
def test_the_keys_of_a_shared_command_that_fails_are_sent_one_by_one(
    monkeypatch: pytest.MonkeyPatch, error: RafterError, tries_again: bool
) -> None:
    monkeypatch.setattr(importer, "CONNECTIONS", 1)
    entries = [(0, entry(b"a")), (0, entry(b"b")), (1, entry(b"c"))]
    outcome, commands = run(
        entries, lambda words: b"OK" if words[0] == b"SET" else error, replace=True, loads=True
    )
    assert outcome == ImportCounts(imported=3)
    load = [b"RAFTER.LOAD"]
    assert [each[1] for each in commands] == [*load, b"SET", b"SET", *load * tries_again, b"SET"]


def test_short_keys_that_go_alone_or_are_compared_fill_no_longer_pipelines_than_others(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The timeout of a client covers a whole pipeline, and a comparison holds all its values."""
    sent, compared, call_many = list[int](), list[int](), _Cluster.call_many

    def counted(client: _Cluster, commands: Sequence[Sequence[bytes]]) -> list[object]:
        sent.append(len(commands))
        return call_many(client, commands)

    def find_differing(_client: Client, _database: int, entries: Sequence[Entry]) -> list[bool]:
        compared.append(len(entries))
        return [each.key == b"1100" for each in entries]

    def connect(database: int) -> Client:
        return _Cluster(database, [], lambda words: b"OK" if words[1] == b"7" else None, False)

    monkeypatch.setattr(_Cluster, "call_many", counted)
    with Importer(connect, replace=False, find_differing=find_differing) as running:
        for number in range(1200):
            running.add(entry(b"%d" % number), 0)
        running.finish()
    outcome = running.outcome
    assert (outcome.imported, outcome.existing, outcome.failed) == (1, 1198, 1)
    assert max(sent) == max(compared) == 500


BESIDE = b"rafter-cli-import:0:{k}"


def large() -> Entry:
    return entry(b"{k}", *(ListData([part]) for part in (b"a", b"b", b"c")), expires_ms=9)


def test_a_large_value_gets_its_name_when_it_is_whole() -> None:
    outcome, commands = run([(1, large())], lambda command: 3 * (command[0] != b"EXISTS"))
    assert outcome == ImportCounts(imported=1)
    assert commands == [
        [b"1", b"EXISTS", b"{k}"],
        [b"1", b"DEL", BESIDE],
        *([b"1", b"RPUSH", BESIDE, part] for part in (b"a", b"b", b"c")),
        [b"1", b"LLEN", BESIDE],
        [b"1", b"PEXPIREAT", BESIDE, b"9"],
        [b"1", b"RENAMENX", BESIDE, b"{k}"],
    ]
    outcome, commands = run([(1, large())], lambda _: b"OK", replace=True)
    assert outcome == ImportCounts(imported=1)
    assert commands[0] == [b"1", b"DEL", BESIDE]
    assert commands[-1] == [b"1", b"RENAME", BESIDE, b"{k}"]


def test_oversized_values_are_sent_in_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(importer, "ARGUMENT_BYTES_MAX", 10_000)
    for value in (b"x" * 10_001, ListData([b"x" * 10_001])):
        outcome, commands = run([(0, entry(b"{k}", value))], lambda _: b"OK", replace=True)
        assert outcome == ImportCounts(imported=1)
        names = [command[1] for command in commands]
        building = [b"APPEND", b"STRLEN"] if isinstance(value, bytes) else [b"RPUSH", b"LLEN"]
        assert names == [b"DEL", *building, b"RENAME"]


def test_a_large_value_leaves_a_key_alone_that_exists() -> None:
    outcome, commands = run([(0, large())], lambda _: 1)
    assert outcome == ImportCounts(existing=1)
    assert len(commands) == 1
    outcome, commands = run(
        [(0, large())], lambda words: 3 * (words[0] == b"LLEN")
    )  # It came meanwhile.
    assert outcome == ImportCounts(existing=1)
    assert commands[-1] == [b"0", b"DEL", BESIDE]


@pytest.mark.parametrize(
    "error", [ServerError("ERR no"), Unavailable("TRYAGAIN"), UnknownOutcome("TIMEOUT")]
)
def test_chunks_are_never_duplicated_or_left_over(error: RafterError) -> None:
    errors = [0, 0, 1, error]
    outcome, commands = run([(0, large()), (0, entry(b"next"))], failing(errors))
    assert (outcome.imported, outcome.failed) == (1, 1)
    assert [command[1] for command in commands].count(b"RPUSH") == 2
    assert [b"0", b"DEL", BESIDE] in commands[4:]


def test_a_large_value_whose_first_parts_were_evicted_is_refused() -> None:
    outcome, commands = run([(0, large())], lambda _: 2, replace=True)
    assert (outcome.imported, outcome.failed) == (0, 1)
    assert commands[-1] == [b"0", b"DEL", BESIDE]


class _SpreadingCluster:
    """Is full after some writes. It then spreads until it has been asked three times."""

    def __init__(self, writes: int, *, helps: bool = True) -> None:
        self.writes_left, self.helps, self.polls = writes, helps, 0
        self.values: list[bytes] = []

    def __call__(self, command: list[bytes]) -> object:
        if command[0] == b"RAFTER.RESHARD":
            self.polls += 1
            return {"can_spread": 1, "spreading": int(self.polls < 3)}
        if command[0] in (b"SET", b"RPUSH"):
            if self.writes_left <= 0 and not (self.helps and self.polls >= 3):
                return ServerError("OOM command not allowed")
            self.writes_left -= 1
            self.values.append(command[2])
        return 3 * (command[0] != b"EXISTS")


@pytest.mark.parametrize("is_large", [False, True])
def test_refused_data_is_sent_again_once_the_cluster_has_spread(is_large: bool) -> None:
    cluster, values = _SpreadingCluster(1), [b"a", b"b", b"c"]
    entries = [large()] if is_large else [entry(value, value) for value in values]
    outcome, _ = run([(0, each) for each in entries], cluster)
    assert (outcome, cluster.values) == (ImportCounts(imported=len(entries)), values)


def test_an_import_pauses_for_spreading_before_anything_is_refused() -> None:
    cluster = _SpreadingCluster(1)
    run([(0, entry(b"key", bytes(1 << 20)))], cluster)
    assert cluster.polls == 3


def test_an_import_ends_if_spreading_makes_no_space(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(spreading, "NOTICE_SECONDS", 0.01)
    with pytest.raises(ServerError, match="OOM"):
        run([(0, entry(b"key"))], _SpreadingCluster(0, helps=False))
